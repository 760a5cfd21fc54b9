# Bootstraps the cluster of kubernetes.yaml. Run `kubectl create -f` on it once per new cluster:
# it cannot tell a first start from the loss of the seeds' volumes, and would create a new cluster.
apiVersion: batch/v1
kind: Job
# An earlier cluster's finished Job cannot stand in for this one, and `kubectl apply` refuses it.
metadata: { generateName: cartwheel-init- }
spec:
  ttlSecondsAfterFinished: 86400
  backoffLimit: 20
  template:
    spec:
      restartPolicy: OnFailure
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        fsGroup: 7400
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: init
          image: cartwheel
          securityContext: { allowPrivilegeEscalation: false, capabilities: { drop: [ALL] } }
          args:
            - init
            - cartwheel-0.cartwheel:7400
            - --expect=3
            - --if-needed
            - --timeout=5m
            - --tls=/etc/cartwheel/tls
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            limits: { memory: 128Mi }
          volumeMounts: [{ name: tls, mountPath: /etc/cartwheel/tls, readOnly: true }]
      volumes: [{ name: tls, secret: { secretName: cartwheel-operator, defaultMode: 0440 } }]

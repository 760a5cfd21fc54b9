# A three-node StatefulSet, and a Job that bootstraps the cluster.
#
#   cartwheel cert node cartwheel --host '*.cartwheel' --host cartwheel
#   cartwheel cert admin operator
#   kubectl create secret generic cartwheel-node --from-file=certs/cartwheel
#   kubectl create secret generic cartwheel-operator --from-file=certs/operator
#   kubectl apply -f deploy/kubernetes.yaml
#
# cert-manager certificates also work if their dnsNames include node.cartwheel.internal or
# admin.cartwheel.internal.
#
# Known problems:
# - The readiness probe passes before a node with an empty volume has fetched its data. Run
#   `cartwheel wait` after replacing each volume, or you can lose every replica.
# - curl and Python reject the wildcard *.cartwheel. Add a --host for each name that clients use.
# - The Service also routes to pods that are not ready, and the Job fails if it runs a second time.
# - There is no anti-affinity, so replicas may share a machine.
apiVersion: v1
kind: Service
metadata: { name: cartwheel, labels: { app: cartwheel } }
spec:
  clusterIP: None
  # Nodes must discover each other before they become ready.
  publishNotReadyAddresses: true
  selector: { app: cartwheel }
  ports: [{ name: nodes, port: 7400 }, { name: http, port: 7480 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: { name: cartwheel }
spec:
  serviceName: cartwheel
  replicas: 3
  # New nodes are not ready until the cluster is bootstrapped, so they must start together.
  podManagementPolicy: Parallel
  selector: { matchLabels: { app: cartwheel } }
  template:
    metadata: { labels: { app: cartwheel } }
    spec:
      terminationGracePeriodSeconds: 30
      securityContext: { runAsUser: 7400, fsGroup: 7400 }
      containers:
        - name: node
          image: cartwheel
          args:
            - serve
            - --data=/var/lib/cartwheel/store
            - --name=$(POD)
            - --listen=0.0.0.0:7400
            - --http=0.0.0.0:7480
            - --advertise=$(POD).cartwheel:7400
            - --seed=cartwheel-0.cartwheel:7400
            - --seed=cartwheel-1.cartwheel:7400
            - --seed=cartwheel-2.cartwheel:7400
            - --join
            - --tls=/etc/cartwheel/tls
          env: [{ name: POD, valueFrom: { fieldRef: { fieldPath: metadata.name } } }]
          ports: [{ containerPort: 7400 }, { containerPort: 7480 }]
          readinessProbe: { httpGet: { path: /health, port: 7480, scheme: HTTPS } }
          volumeMounts: [{ name: data, mountPath: /var/lib/cartwheel }, { name: tls, mountPath: /etc/cartwheel/tls, readOnly: true }]
      volumes: [{ name: tls, secret: { secretName: cartwheel-node } }]
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 10Gi } } }
---
# Voluntary disruptions take down at most one node at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: cartwheel }
spec: { maxUnavailable: 1, selector: { matchLabels: { app: cartwheel } } }
---
apiVersion: batch/v1
kind: Job
metadata: { name: cartwheel-init }
spec:
  backoffLimit: 20
  template:
    spec:
      restartPolicy: OnFailure
      containers:
        - name: init
          image: cartwheel
          args: [init, "cartwheel-0.cartwheel:7400", --timeout=5m, --tls=/etc/cartwheel/tls]
          volumeMounts: [{ name: tls, mountPath: /etc/cartwheel/tls, readOnly: true }]
      volumes: [{ name: tls, secret: { secretName: cartwheel-operator } }]

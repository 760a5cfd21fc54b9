# Prometheus alert rules. They expect a scrape job named `cartwheel`, such as this one, whose access
# token comes from `cartwheel token create prometheus --right read >prometheus.token`:
#
#   rule_files: [alerts.yaml]
#   scrape_configs:
#     - job_name: cartwheel
#       scheme: https
#       tls_config: { ca_file: ca.crt }
#       basic_auth: { username: prometheus, password_file: prometheus.token }
#       static_configs: [{ targets: ["n1.shop.example:7480", "n2.shop.example:7480"] }]
#
# Some counters appear only with their first event, which increase() would miss. Their rules compare
# the counter with its value an hour earlier.
groups:
  - name: cartwheel
    rules:
      - alert: CartwheelNodeDown
        expr: up{job="cartwheel"} == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: The node cannot be scraped. Check its process, certificate and access tokens.
      # On a flapping link, every new connection clears the suspicion.
      - alert: CartwheelPeerUnreachable
        expr: cartwheel_suspected > 0 or cartwheel_unreachable_members > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The node cannot reach a peer. `cartwheel status` names it.
      # This includes an expired access token that is still in use. An unreachable peer counts only
      # if it costs the node a quorum.
      - alert: CartwheelNeedsOperator
        expr: cartwheel_problems > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The node reports a problem. `cartwheel status` describes it.
      - alert: CartwheelRequestsFailing
        expr: |
          sum without (kind, outcome) (rate(cartwheel_requests_total{outcome="unavailable"}[5m]))
          / sum without (kind, outcome) (rate(cartwheel_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: More than 1% of requests miss their quorum. Run `cartwheel status`.
      - alert: CartwheelHttpErrors
        expr: |
          sum without (route, code) (rate(cartwheel_http_responses_total{
            route=~"/v1/(carts|buckets)/.*", code=~"internal|overloaded|unavailable|unknown_outcome"
          }[5m]))
          / sum without (route, code) (rate(cartwheel_http_responses_total{
            route=~"/v1/(carts|buckets)/.*"
          }[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: More than 1% of HTTP requests for data get a 5xx. Run `cartwheel status`.
      - alert: CartwheelHttpAccessDenied
        expr: |
          sum without (route, code) (rate(cartwheel_http_responses_total{
            route=~"/v1/(carts|buckets)/.*", code=~"unauthorized|forbidden"
          }[5m]))
          / sum without (route, code) (rate(cartwheel_http_responses_total{
            route=~"/v1/(carts|buckets)/.*"
          }[5m])) > 0.01
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: More than 1% of HTTP requests for data get a 401 or 403. Check the tokens.
      - alert: CartwheelHintsPending
        expr: cartwheel_hints > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: Hinted handoff has not finished for an hour. Restore or remove the owner.
      # This assumes the default of one run per day. max_over_time() bridges restarts.
      - alert: CartwheelReapOverdue
        expr: time() - max_over_time(cartwheel_reap_completed_timestamp_seconds[1h]) > 86400
        for: 2d
        labels: { severity: warning }
        annotations:
          summary: Garbage collection has not completed for days. Run `cartwheel reap --show`.
      # If the member that starts the runs is down, CartwheelNodeDown fires instead.
      - alert: CartwheelExpiryOverdue
        expr: cartwheel_expiry_overdue == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: No expiry run was complete for three intervals. `cartwheel status` says why.
      - alert: CartwheelDiskFilling
        expr: cartwheel_free_bytes < cartwheel_store_bytes + cartwheel_free_space_reserve_bytes
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: The disk is about half full. Add space or nodes.
      - alert: CartwheelDiskFull
        expr: cartwheel_short_of_space == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: The node refuses writes for lack of disk space. Free or add space.
      - alert: CartwheelCorruptRecords
        expr: |
          cartwheel_corrupt_records_total > 0
          unless cartwheel_corrupt_records_total == cartwheel_corrupt_records_total offset 1h
        labels: { severity: warning }
        annotations:
          summary: The node found checksum mismatches. Replace its disk.
      - alert: CartwheelLayoutDisagreement
        expr: |
          cartwheel_layout_disagreements_total > 0
          unless cartwheel_layout_disagreements_total
            == cartwheel_layout_disagreements_total offset 1h
        labels: { severity: critical }
        annotations:
          summary: Nodes computed different layouts. Run the same version on all of them.
      - alert: CartwheelMistakenPeer
        expr: |
          cartwheel_mistaken_peers_total > 0
          unless cartwheel_mistaken_peers_total == cartwheel_mistaken_peers_total offset 1h
        labels: { severity: warning }
        annotations:
          summary: The wrong node answered. Look for a new disk, a cloned node or a reused address.
      - alert: CartwheelOverloaded
        expr: rate(cartwheel_overloaded_requests_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The node refuses requests as overloaded. Add nodes or memory.
      - alert: CartwheelDroppingMessages
        expr: rate(cartwheel_dropped_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: A queue overflows. Look for a slow node or link.
      - alert: CartwheelCertificateExpiresSoon
        expr: cartwheel_certificate_expiry_timestamp_seconds - time() < 21 * 86400
        labels: { severity: warning }
        annotations:
          summary: The {{ $labels.certificate }} certificate expires in 21 days or less. Renew it.
      - alert: CartwheelCertificateExpiryImminent
        expr: cartwheel_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        labels: { severity: critical }
        annotations:
          summary: The {{ $labels.certificate }} certificate expires in 2 days or less. Renew it.
      # The scrape's own token counts too. Once that has expired, only CartwheelNodeDown can fire.
      - alert: CartwheelTokenExpiresSoon
        expr: (cartwheel_token_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: An access token expires in 14 days or less. `cartwheel status` names it.
      - alert: CartwheelTokenExpiryImminent
        expr: (cartwheel_token_expiry_timestamp_seconds > 0) - time() < 2 * 86400
        labels: { severity: critical }
        annotations:
          summary: An access token expires in 2 days or less. `cartwheel status` names it.

# Tests of deploy/alerts.yaml for `promtool test rules`. Each test lists all alerts that fire.
rule_files: [../../../deploy/alerts.yaml]
tests:
  # A short outage is tolerated, and a long one is not.
  - interval: 1m
    input_series:
      - series: 'up{job="cartwheel"}'
        values: 1 0x70
      - series: 'up{job="other"}'
        values: 0x71
      - series: 'cartwheel_suspected'
        values: 0 1x70
      - series: 'cartwheel_hints'
        values: 0 9x70
      - series: 'cartwheel_problems'
        values: 0 1x70
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="CartwheelNodeDown"}', value: 1 }
          - { labels: '{alertname="CartwheelPeerUnreachable"}', value: 1 }
      - expr: *firing
        eval_time: 62m
        exp_samples:
          - { labels: '{alertname="CartwheelNodeDown"}', value: 1 }
          - { labels: '{alertname="CartwheelPeerUnreachable"}', value: 1 }
          - { labels: '{alertname="CartwheelHintsPending"}', value: 1 }
          - { labels: '{alertname="CartwheelNeedsOperator"}', value: 1 }
  # A link flaps, so its peer is suspected only now and then.
  - interval: 1m
    input_series:
      - series: 'cartwheel_suspected'
        values: 0 1 0 0 1 0 0 1 0
      - series: 'cartwheel_unreachable_members'
        values: 0 1x7
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - { labels: '{alertname="CartwheelPeerUnreachable"}', value: 1 }
  # Load grows until requests fail.
  - interval: 1m
    input_series:
      - series: 'cartwheel_requests_total{kind="put", outcome="ok"}'
        values: 0+1000x40
      - series: 'cartwheel_requests_total{kind="put", outcome="unavailable"}'
        values: 0+1x20 100+100x19
      - series: 'cartwheel_overloaded_requests_total'
        values: 3x20 4+1x19
      - series: 'cartwheel_dropped_total{queue="pages"}'
        values: 3x20 4+1x19
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="CartwheelRequestsFailing"}', value: 1 }
          - { labels: '{alertname="CartwheelOverloaded"}', value: 1 }
          - { labels: '{alertname="CartwheelDroppingMessages"}', value: 1 }
  # A client's own mistakes, scanners and scrapes neither fire an alert nor hide an outage. Each
  # outage creates its series: 401s after 20 minutes, and 504s after 40.
  - interval: 1m
    input_series:
      - series: 'cartwheel_http_responses_total{route="/v1/carts/{cart}", code="ok"}'
        values: 0+100x60
      - series: 'cartwheel_http_responses_total{route="/v1/carts/{cart}", code="invalid_request"}'
        values: 0+50x60
      - series: 'cartwheel_http_responses_total{route="other", code="unauthorized"}'
        values: 0+50x60
      - series: 'cartwheel_http_responses_total{route="/metrics", code="ok"}'
        values: 0+10000x60
      - series: 'cartwheel_http_responses_total{route="/v1/carts/{cart}", code="unauthorized"}'
        values: _x20 10+10x15 160x25
      - series: 'cartwheel_http_responses_total{route="/v1/carts/{cart}", code="unknown_outcome"}'
        values: _x40 10+10x20
    promql_expr_test:
      - expr: *firing
        eval_time: 22m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="CartwheelHttpAccessDenied"}', value: 1 }
      - expr: *firing
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="CartwheelHttpErrors"}', value: 1 }
  # Garbage collection completes after one day, and never again.
  - interval: 30m
    input_series:
      - series: 'cartwheel_reap_completed_timestamp_seconds'
        values: 0x47 86400x150
    promql_expr_test:
      - expr: *firing
        eval_time: 95h
        exp_samples: []
      - expr: *firing
        eval_time: 97h
        exp_samples:
          - { labels: '{alertname="CartwheelReapOverdue"}', value: 1 }
  # Expiry becomes overdue.
  - interval: 1m
    input_series:
      - series: 'cartwheel_expiry_overdue'
        values: 0x29 1x30
    promql_expr_test:
      - expr: *firing
        eval_time: 35m
        exp_samples: []
      - expr: *firing
        eval_time: 45m
        exp_samples:
          - { labels: '{alertname="CartwheelExpiryOverdue"}', value: 1 }
  # A disk fills up.
  - interval: 1m
    input_series:
      - series: 'cartwheel_free_bytes'
        values: 700x20 500x20 50x5
      - series: 'cartwheel_store_bytes'
        values: 300x20 500x20 950x5
      - series: 'cartwheel_free_space_reserve_bytes'
        values: 100x50
      - series: 'cartwheel_short_of_space'
        values: 0x41 1x5
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="CartwheelDiskFilling"}', value: 1 }
      - expr: *firing
        eval_time: 45m
        exp_samples:
          - { labels: '{alertname="CartwheelDiskFilling"}', value: 1 }
          - { labels: '{alertname="CartwheelDiskFull"}', value: 1 }
  # The first event of a counter fires for an hour, whether or not the counter existed before.
  - interval: 1m
    input_series:
      - series: 'cartwheel_corrupt_records_total'
        values: _x10 1x70
      - series: 'cartwheel_layout_disagreements_total'
        values: 0x9 1x70
      - series: 'cartwheel_mistaken_peers_total'
        values: _x10 1x70
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="CartwheelCorruptRecords"}', value: 1 }
          - { labels: '{alertname="CartwheelLayoutDisagreement"}', value: 1 }
          - { labels: '{alertname="CartwheelMistakenPeer"}', value: 1 }
      - expr: *firing
        eval_time: 75m
        exp_samples: []
  # The CA has three weeks left after 10 minutes, and the node gets a one-day certificate after 20.
  - interval: 1m
    input_series:
      - series: 'cartwheel_certificate_expiry_timestamp_seconds{certificate="ca"}'
        values: 1815000x19 99999999x10
      - series: 'cartwheel_certificate_expiry_timestamp_seconds{certificate="node"}'
        values: 99999999x19 86400x10
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="CartwheelCertificateExpiresSoon"}', value: 1 }
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - { labels: '{alertname="CartwheelCertificateExpiresSoon"}', value: 1 }
          - { labels: '{alertname="CartwheelCertificateExpiryImminent"}', value: 1 }
  # A token has two weeks left after 10 minutes. A one-day token is added after 20, and both are
  # revoked after 30.
  - interval: 1m
    input_series:
      - series: 'cartwheel_token_expiry_timestamp_seconds'
        values: 1210200x19 86400x9 0x10
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - { labels: '{alertname="CartwheelTokenExpiresSoon"}', value: 1 }
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - { labels: '{alertname="CartwheelTokenExpiresSoon"}', value: 1 }
          - { labels: '{alertname="CartwheelTokenExpiryImminent"}', value: 1 }
      - expr: *firing
        eval_time: 31m
        exp_samples: []

# For `promtool test rules`. Fleets `a` and `b` are healthy; each other fleet has the one fault that it is named after.
rule_files: [../../../deploy/prometheus/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'up{fleet="a",instance="n1",job="lvsmesh"}', values: 1+0x20 }
      - { series: 'lvsmesh_holding{fleet="a",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_raft_leader{fleet="a",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_raft_log_failed{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_converged{fleet="a",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_real_server_up{fleet="a",instance="n1",pool="web",real_server="r"}', values: 1+0x20 }
      - { series: 'lvsmesh_service_sorry{fleet="a",instance="n1",service="web"}', values: 0+0x20 }
      - { series: 'lvsmesh_service_verdict{fleet="a",instance="n1",service="web",verdict="degraded"}', values: 1+0x20 }
      - { series: 'lvsmesh_single_points_of_failure{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_takeover_obstacles{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_pool_source_failed{fleet="a",instance="n1",pool="web"}', values: 0+0x20 }
      - { series: 'lvsmesh_notifications_failing{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_publishing_failing{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_lease_claims_total{fleet="a",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_drift_repaired_total{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_certificate_expiring{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'up{fleet="b",instance="n1",job="lvsmesh"}', values: 1+0x20 }
      - { series: 'lvsmesh_holding{fleet="b",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_raft_leader{fleet="b",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_raft_log_failed{fleet="b",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_converged{fleet="b",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_real_server_up{fleet="b",instance="n1",pool="web",real_server="r"}', values: 1+0x20 }
      - { series: 'lvsmesh_service_sorry{fleet="b",instance="n1",service="web"}', values: 0+0x20 }
      - { series: 'lvsmesh_service_verdict{fleet="b",instance="n1",service="web",verdict="degraded"}', values: 1+0x20 }
      - { series: 'lvsmesh_single_points_of_failure{fleet="b",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_takeover_obstacles{fleet="b",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_pool_source_failed{fleet="b",instance="n1",pool="web"}', values: 0+0x20 }
      - { series: 'lvsmesh_notifications_failing{fleet="b",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_publishing_failing{fleet="b",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_lease_claims_total{fleet="b",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_drift_repaired_total{fleet="b",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_certificate_expiring{fleet="b",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_holding{fleet="VipsDark",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_holding{fleet="TwoHolders",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_holding{fleet="TwoHolders",instance="n2"}', values: 1+0x20 }
      - { series: 'lvsmesh_raft_leader{fleet="NoLeader",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_raft_log_failed{fleet="LogFailed",instance="n1"}', values: 1+0x20 }
      - { series: 'up{fleet="NodeDown",instance="n1",job="lvsmesh"}', values: 0+0x20 }
      - { series: 'lvsmesh_converged{fleet="NotConverged",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_real_server_up{fleet="RealServerDown",instance="n1",pool="web",real_server="r"}', values: 0+0x20 }
      - { series: 'lvsmesh_service_sorry{fleet="OnSorryPool",instance="n1",service="web"}', values: 1+0x20 }
      - { series: 'lvsmesh_service_verdict{fleet="ServiceDown",instance="n1",service="web",verdict="down"}', values: 1+0x20 }
      - { series: 'lvsmesh_service_verdict{fleet="ServiceUnknown",instance="n1",service="web",verdict="unknown"}', values: 1+0x20 }
      - { series: 'lvsmesh_single_points_of_failure{fleet="SinglePointOfFailure",instance="n1"}', values: 2+0x20 }
      - { series: 'lvsmesh_takeover_obstacles{fleet="NotReadyToTakeOver",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_pool_source_failed{fleet="DiscoveryFails",instance="n1",pool="web"}', values: 1+0x20 }
      - { series: 'lvsmesh_notifications_failing{fleet="NotificationsFail",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_publishing_failing{fleet="PublishingFails",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_lease_claims_total{fleet="HoldersChange",instance="n1"}', values: 0+1x20 }
      - { series: 'lvsmesh_drift_repaired_total{fleet="Drift",instance="n1"}', values: 0+1x20 }
      - { series: 'lvsmesh_certificate_expiring{fleet="CertificateEnds",instance="n1"}', values: 1+0x20 }
    promql_expr_test:
      - expr: count by (alertname, fleet) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="LvsmeshVipsDark",fleet="VipsDark"}', value: 1 }
          - { labels: '{alertname="LvsmeshTwoHolders",fleet="TwoHolders"}', value: 1 }
          - { labels: '{alertname="LvsmeshNoLeader",fleet="NoLeader"}', value: 1 }
          - { labels: '{alertname="LvsmeshLogFailed",fleet="LogFailed"}', value: 1 }
          - { labels: '{alertname="LvsmeshNodeDown",fleet="NodeDown"}', value: 1 }
          - { labels: '{alertname="LvsmeshNotConverged",fleet="NotConverged"}', value: 1 }
          - { labels: '{alertname="LvsmeshRealServerDown",fleet="RealServerDown"}', value: 1 }
          - { labels: '{alertname="LvsmeshOnSorryPool",fleet="OnSorryPool"}', value: 1 }
          - { labels: '{alertname="LvsmeshServiceDown",fleet="ServiceDown"}', value: 1 }
          - { labels: '{alertname="LvsmeshDiscoveryFails",fleet="DiscoveryFails"}', value: 1 }
          - { labels: '{alertname="LvsmeshNotificationsFail",fleet="NotificationsFail"}', value: 1 }
          - { labels: '{alertname="LvsmeshPublishingFails",fleet="PublishingFails"}', value: 1 }
          - { labels: '{alertname="LvsmeshHoldersChange",fleet="HoldersChange"}', value: 1 }
          - { labels: '{alertname="LvsmeshDrift",fleet="Drift"}', value: 1 }
          - { labels: '{alertname="LvsmeshCertificateEnds",fleet="CertificateEnds"}', value: 1 }
          - { labels: '{alertname="LvsmeshServiceUnknown",fleet="ServiceUnknown"}', value: 1 }
          - { labels: '{alertname="LvsmeshSinglePointOfFailure",fleet="SinglePointOfFailure"}', value: 1 }
          - { labels: '{alertname="LvsmeshNotReadyToTakeOver",fleet="NotReadyToTakeOver"}', value: 1 }

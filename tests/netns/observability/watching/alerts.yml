# For `promtool test rules`. Fleets with lower-case names are healthy; each other has the fault that it is named after.
rule_files: [../../../../deploy/prometheus/alerts.yml]
evaluation_interval: 15s
tests:
  - interval: 1m
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: [{ labels: '{alertname="LvsmeshFleetUnreachable"}', value: 1 }]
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
      - { series: 'lvsmesh_paths_down{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_pool_source_failed{fleet="a",instance="n1",pool="web"}', values: 0+0x20 }
      - { series: 'lvsmesh_notifications_failing{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_publishing_failing{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_failovers_total{set="db",fleet="a",instance="n1"}', values: 1+0x20 }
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
      - { series: 'lvsmesh_failovers_total{set="db",fleet="b",instance="n1"}', values: 1+0x20 }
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
      - { series: 'lvsmesh_links_lossy{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_links_lossy{fleet="LossyLink",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_paths_down{fleet="PathDown",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_pool_source_failed{fleet="DiscoveryFails",instance="n1",pool="web"}', values: 1+0x20 }
      - { series: 'lvsmesh_notifications_failing{fleet="NotificationsFail",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_vip_verdict{fleet="a",vip="web",verdict="degraded"}', values: 1+0x20 }
      - { series: 'lvsmesh_vip_verdict{fleet="VipGroupNotServing",vip="web",verdict="unknown"}', values: 1+0x20 }
      - { series: 'lvsmesh_track_failing{fleet="a",instance="n1",item="proxy"}', values: 0+0x20 }
      - { series: 'lvsmesh_track_failing{fleet="TrackedItemFails",instance="n1",item="proxy"}', values: 1+0x20 }
      - { series: 'lvsmesh_service_path_failing{fleet="DataPathFails",service="web"}', values: 1+0x20 }
      - { series: 'lvsmesh_raft_diverged_nodes{fleet="Diverged",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_publishing_failing{fleet="PublishingFails",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_failovers_total{set="db",fleet="ThreeMoves",instance="n1"}', values: 1+1x3 4+0x16 }
      - { series: 'lvsmesh_failovers_total{set="db",fleet="HoldersChange",instance="n1"}', values: 1+1x4 5+0x15 }
      - { series: 'lvsmesh_vip_address_conflicts{fleet="a",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_vip_address_conflicts{fleet="AddressConflict",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_drift_repaired_total{fleet="Drift",instance="n1"}', values: 0+1x20 }
      - { series: 'lvsmesh_operator_certificate_expiring{fleet="a",operator="p"}', values: 0+0x20 }
      - { series: 'lvsmesh_operator_certificate_expiring{fleet="Operator",operator="p"}', values: 1+0x20 }
      - { series: 'lvsmesh_conntrack_full{fleet="ConntrackFull",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_certificate_expiring{fleet="CertificateEnds",instance="n1"}', values: 1+0x20 }
      - { series: 'up{fleet="NodeDown",instance="n2",job="lvsmesh"}', values: 1+0x20 }
      - { series: 'up{fleet="FleetUnreachable",instance="n1",job="lvsmesh"}', values: 0+0x20 }
      - { series: 'lvsmesh_notify_scripts_failing{fleet="NotifyScriptFails",instance="n1"}', values: 1+0x20 }
      # Routed groups need no holder, and a drained director raises no alert.
      - { series: 'lvsmesh_holding{fleet="routed",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_vip_groups{fleet="routed",instance="n1",attach="routed"}', values: 1+0x20 }
      - { series: 'lvsmesh_vip_groups{fleet="routed",instance="n1",attach="responder"}', values: 0+0x20 }
      - { series: 'lvsmesh_route_wanted{fleet="routed",instance="r1",vip="web"}', values: 1+0x20 }
      - { series: 'lvsmesh_route_state{fleet="routed",instance="r1",vip="web",state="ready"}', values: 1+0x20 }
      - { series: 'lvsmesh_route_wanted{fleet="routed",instance="r2",vip="web"}', values: 0+0x20 }
      - { series: 'lvsmesh_route_wanted{fleet="VipNotAnnounced",instance="r3",vip="web"}', values: 0+0x20 }
      - { series: 'lvsmesh_route_wanted{fleet="DirectorNotReady",instance="r4",vip="web"}', values: 1+0x20 }
      - { series: 'lvsmesh_route_state{fleet="DirectorNotReady",instance="r4",vip="web",state="spare"}', values: 1+0x20 }
      - { series: 'lvsmesh_bgp_session_up{fleet="BgpDown",instance="r5",session="router4"}', values: 0+0x20 }
      # Each set has its own holder, and a fleet with only named sets needs no lease.
      - { series: 'lvsmesh_holding{fleet="sets",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_holding{fleet="sets",instance="n2"}', values: 0+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="sets",instance="n1",set="default"}', values: 1+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="sets",instance="n2",set="default"}', values: 0+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="sets",instance="n1",set="db"}', values: 0+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="sets",instance="n2",set="db"}', values: 1+0x20 }
      - { series: 'lvsmesh_holding{fleet="trial",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_vip_groups_on_trial{fleet="trial",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_holding{fleet="named",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="named",instance="n1",set="db"}', values: 1+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="named",instance="n2",set="dns"}', values: 1+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="SetDark",instance="n1",set="db"}', values: 0+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="SetDark",instance="n1",set="dns"}', values: 1+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="SetHasTwoHolders",instance="n1",set="db"}', values: 1+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="SetHasTwoHolders",instance="n2",set="db"}', values: 1+0x20 }
      - { series: 'lvsmesh_holding{fleet="DefaultSetDark",instance="n1"}', values: 0+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="DefaultSetDark",instance="n1",set="default"}', values: 0+0x20 }
      - { series: 'lvsmesh_set_holding{fleet="DefaultSetDark",instance="n1",set="db"}', values: 1+0x20 }
    promql_expr_test:
      - expr: count by (alertname, fleet) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="LvsmeshVipsDark",fleet="DefaultSetDark"}', value: 1 }
          - { labels: '{alertname="LvsmeshSetDark",fleet="SetDark"}', value: 1 }
          - { labels: '{alertname="LvsmeshSetHasTwoHolders",fleet="SetHasTwoHolders"}', value: 1 }
          - { labels: '{alertname="LvsmeshVipsDark",fleet="VipsDark"}', value: 1 }
          - { labels: '{alertname="LvsmeshVipNotAnnounced",fleet="VipNotAnnounced"}', value: 1 }
          - { labels: '{alertname="LvsmeshDirectorNotReady",fleet="DirectorNotReady"}', value: 1 }
          - { labels: '{alertname="LvsmeshBgpDown",fleet="BgpDown"}', value: 1 }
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
          - { labels: '{alertname="LvsmeshVipGroupNotServing",fleet="VipGroupNotServing"}', value: 1 }
          - { labels: '{alertname="LvsmeshTrackedItemFails",fleet="TrackedItemFails"}', value: 1 }
          - { labels: '{alertname="LvsmeshDataPathFails",fleet="DataPathFails"}', value: 1 }
          - { labels: '{alertname="LvsmeshDiverged",fleet="Diverged"}', value: 1 }
          - { labels: '{alertname="LvsmeshPublishingFails",fleet="PublishingFails"}', value: 1 }
          - { labels: '{alertname="LvsmeshHoldersChange",fleet="HoldersChange"}', value: 1 }
          - { labels: '{alertname="LvsmeshAddressConflict",fleet="AddressConflict"}', value: 1 }
          - { labels: '{alertname="LvsmeshDrift",fleet="Drift"}', value: 1 }
          - { labels: '{alertname="LvsmeshOperatorCertificateEnds",fleet="Operator"}', value: 1 }
          - { labels: '{alertname="LvsmeshConntrackFull",fleet="ConntrackFull"}', value: 1 }
          - { labels: '{alertname="LvsmeshCertificateEnds",fleet="CertificateEnds"}', value: 1 }
          - { labels: '{alertname="LvsmeshServiceUnknown",fleet="ServiceUnknown"}', value: 1 }
          - { labels: '{alertname="LvsmeshSinglePointOfFailure",fleet="SinglePointOfFailure"}', value: 1 }
          - { labels: '{alertname="LvsmeshNotReadyToTakeOver",fleet="NotReadyToTakeOver"}', value: 1 }
          - { labels: '{alertname="LvsmeshLossyLink",fleet="LossyLink"}', value: 1 }
          - { labels: '{alertname="LvsmeshPathDown",fleet="PathDown"}', value: 1 }
          - { labels: '{alertname="LvsmeshFleetUnreachable",fleet="FleetUnreachable"}', value: 1 }
          - { labels: '{alertname="LvsmeshNodeDown",fleet="FleetUnreachable"}', value: 1 }
          - { labels: '{alertname="LvsmeshNotifyScriptFails",fleet="NotifyScriptFails"}', value: 1 }
  # One machine of a pair is drained and stopped after a minute. The other keeps the VIP without a lease.
  - name: a planned reboot does not page
    interval: 15s
    input_series:
      - { series: 'up{fleet="f",instance="n1",job="lvsmesh"}', values: 1+0x20 }
      - { series: 'up{fleet="f",instance="n2",job="lvsmesh"}', values: 1+0x3 0+0x16 }
      - { series: 'lvsmesh_holding{fleet="f",instance="n1"}', values: 1+0x20 }
      - { series: 'lvsmesh_raft_leader{fleet="f",instance="n1"}', values: 1+0x3 0+0x16 }
      - { series: 'lvsmesh_vip_verdict{fleet="f",instance="n1",vip="web",verdict="serving"}', values: 1+0x3 0+0x16 }
      - { series: 'lvsmesh_vip_verdict{fleet="f",instance="n1",vip="web",verdict="degraded"}', values: 0+0x3 1+0x16 }
      - { series: 'lvsmesh_status_faults{fleet="f",instance="n1"}', values: 0+0x3 1+0x16 }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="LvsmeshNoLeader",severity="warning"}', value: 1 }
          - { labels: '{alertname="LvsmeshNodeDown",severity="warning"}', value: 1 }
      - expr: count_over_time(ALERTS{severity="critical"}[5m])
        eval_time: 5m
        exp_samples: []
  - name: a lost quorum pages if no holder serves
    interval: 15s
    input_series:
      - { series: 'up{fleet="f",instance="n1",job="lvsmesh"}', values: 1+0x8 }
      - { series: 'lvsmesh_raft_leader{fleet="f",instance="n1"}', values: 1+0x3 0+0x4 }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 90s
        exp_samples: [{ labels: '{alertname="LvsmeshNoLeader",severity="critical"}', value: 1 }]
  # After a minute, one group's application is dead on all directors, one group is down, and one may be down.
  - name: a group that is known to fail pages after 30 s, and one that may fail after a minute
    interval: 15s
    input_series:
      - { series: 'up{fleet="f",instance="n1",job="lvsmesh"}', values: 1+0x12 }
      - { series: 'lvsmesh_raft_leader{fleet="f",instance="n1"}', values: 1+0x12 }
      - { series: 'lvsmesh_vip_verdict{fleet="f",instance="n1",vip="app",verdict="serving"}', values: 1+0x3 0+0x8 }
      - { series: 'lvsmesh_vip_verdict{fleet="f",instance="n1",vip="app",verdict="unknown"}', values: 0+0x3 1+0x8 }
      - { series: 'lvsmesh_vip_reason{fleet="f",instance="n1",vip="app",reason="tracked-item-fails"}', values: _x4 1+0x8 }
      - { series: 'lvsmesh_vip_verdict{fleet="f",instance="n1",vip="down",verdict="serving"}', values: 1+0x3 0+0x8 }
      - { series: 'lvsmesh_vip_verdict{fleet="f",instance="n1",vip="down",verdict="down"}', values: 0+0x3 1+0x8 }
      - { series: 'lvsmesh_vip_verdict{fleet="f",instance="n1",vip="doubt",verdict="serving"}', values: 1+0x3 0+0x8 }
      - { series: 'lvsmesh_vip_verdict{fleet="f",instance="n1",vip="doubt",verdict="unknown"}', values: 0+0x3 1+0x8 }
      - { series: 'lvsmesh_vip_reason{fleet="f",instance="n1",vip="doubt",reason="disconnected"}', values: _x4 1+0x8 }
    promql_expr_test:
      - expr: count by (vip) (ALERTS{alertstate="firing",severity="critical"})
        eval_time: 75s
        exp_samples: []
      - expr: count by (vip) (ALERTS{alertstate="firing",severity="critical"})
        eval_time: 90s
        exp_samples: &after-30-s [{ labels: '{vip="app"}', value: 1 }, { labels: '{vip="down"}', value: 1 }]
      - expr: count by (vip) (ALERTS{alertstate="firing",severity="critical"})
        eval_time: 105s
        exp_samples: *after-30-s
      - expr: count(ALERTS{alertstate="firing",severity="critical"})
        eval_time: 120s
        exp_samples: [{ labels: '{}', value: 3 }]
  # Leadership flaps, which restarts `LvsmeshNoLeader`, and the status is exported by one node or the other, or by none.
  - name: a closed lease port warns
    interval: 15s
    input_series:
      - { series: 'up{fleet="f",instance="n1",job="lvsmesh"}', values: 1+0x23 }
      - { series: 'lvsmesh_raft_leader{fleet="f",instance="n1"}', values: 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 1 0 0 }
      - { series: 'lvsmesh_status_faults{fleet="f",instance="n1"}', values: 1 stale _x4 1 stale _x4 1 stale _x4 1 stale _x4 }
      - { series: 'lvsmesh_status_faults{fleet="f",instance="n2"}', values: _x3 1 stale _x4 1 stale _x4 1 stale _x4 1 stale }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 5m30s
        exp_samples: [{ labels: '{alertname="LvsmeshDegraded",severity="warning"}', value: 1 }]

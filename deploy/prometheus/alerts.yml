# Alert rules for fleets whose agents Prometheus scrapes as the job `lvsmesh`. Name this file in `rule_files`.
# `/targets` sets the label `fleet`; with static targets of several fleets, set it yourself.
groups:
  - name: lvsmesh
    rules:
      - alert: LvsmeshVipsDark
        expr: max by (fleet) (lvsmesh_holding) == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: No director holds the VIPs
          description: "`lvsctl status` says why. Without a majority of voters see the page on disasters."
      - alert: LvsmeshTwoHolders
        expr: sum by (fleet) (lvsmesh_holding) > 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: More than one director says that it holds the VIPs
          description: Legal only without a quorum, under a `no_quorum` other than `strict`.
      - alert: LvsmeshNoLeader
        expr: max by (fleet) (lvsmesh_raft_leader) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The fleet has no leader
          description: No majority of voters can be reached, so nothing can be changed.
      - alert: LvsmeshLogFailed
        expr: lvsmesh_raft_log_failed == 1
        labels: { severity: critical }
        annotations:
          summary: "The log of {{ $labels.instance }} failed"
          description: Its disk is full, broken or frozen. The node neither votes nor acknowledges until the disk recovers.
      - alert: LvsmeshNodeDown
        expr: up{job="lvsmesh"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The agent of {{ $labels.instance }} does not answer"
      - alert: LvsmeshNotConverged
        expr: lvsmesh_converged == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The kernel of {{ $labels.instance }} is not what the document asks for"
          description: "`lvsctl status` has the operation that fails."
      - alert: LvsmeshRealServerDown
        expr: min by (fleet, pool, real_server) (lvsmesh_real_server_up) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Real server {{ $labels.real_server }} of pool {{ $labels.pool }} fails its check"
      - alert: LvsmeshOnSorryPool
        expr: max by (fleet, service) (lvsmesh_service_sorry) == 1
        labels: { severity: critical }
        annotations:
          summary: "Service {{ $labels.service }} is on its sorry pool"
          description: "Too little of its own pool is up: `lvsctl status` says why."
      - alert: LvsmeshServiceDown
        expr: max by (fleet, service) (lvsmesh_service_verdict{verdict="down"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Service {{ $labels.service }} is down: its pool serves no client"
          description: "`lvsctl status` says why."
      - alert: LvsmeshServiceUnknown
        expr: max by (fleet, service) (lvsmesh_service_verdict{verdict="unknown"}) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Service {{ $labels.service }} may be down"
          description: "`lvsctl status` says why."
      - alert: LvsmeshSinglePointOfFailure
        expr: max by (fleet) (lvsmesh_single_points_of_failure) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The failure of one node would take the VIPs down"
          description: "`lvsctl status` names the node and the reason."
      - alert: LvsmeshNotReadyToTakeOver
        expr: lvsmesh_takeover_obstacles > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lacks something that it needs as the holder"
          description: "`lvsctl doctor --all` names it."
      - alert: LvsmeshDiscoveryFails
        expr: max by (fleet, pool) (lvsmesh_pool_source_failed) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The discovery source of pool {{ $labels.pool }} fails"
          description: "The pool keeps its last real servers. `lvsctl status` has the error."
      - alert: LvsmeshNotificationsFail
        expr: max by (fleet) (lvsmesh_notifications_failing) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Mail or a webhook is not delivered
          description: "`lvsctl status` has the target and the error."
      - alert: LvsmeshPublishingFails
        expr: max by (fleet) (lvsmesh_publishing_failing) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Services cannot be published to a registry
          description: "`lvsctl status` has the registry and the error."
      - alert: LvsmeshHoldersChange
        expr: sum by (fleet) (increase(lvsmesh_lease_claims_total[30m])) > 3
        labels: { severity: warning }
        annotations:
          summary: The VIPs keep moving
          description: A holder that is short of processor time or loses packets cannot renew its lease.
      - alert: LvsmeshDrift
        expr: increase(lvsmesh_drift_repaired_total[15m]) > 0
        labels: { severity: info }
        annotations:
          summary: "Something else changed what lvsmesh set on {{ $labels.instance }}"
          description: "It was repaired; `lvsctl status` has the last change."
      - alert: LvsmeshCertificateEnds
        expr: lvsmesh_certificate_expiring == 1
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires soon, or is not valid"
          description: "`lvsctl doctor` says when, and what to do."

# Alert rules for fleets whose agents Prometheus scrapes as the job `lvsmesh`. Name this file in `rule_files`.
# `/targets` sets the label `fleet`; with static targets of several fleets, set it yourself.
groups:
  - name: lvsmesh
    rules:
      - alert: LvsmeshVipsDark
        # Does not fire if every VIP group is routed, on trial or in a named failover set, because those need no lease.
        expr: (max by (fleet) (lvsmesh_holding) unless on (fleet) (lvsmesh_set_holding unless on (fleet) lvsmesh_set_holding{set="default"}) unless on (fleet) (max by (fleet) (lvsmesh_vip_groups{attach="routed"} > 0 or lvsmesh_vip_groups_on_trial > 0) unless on (fleet) lvsmesh_vip_groups{attach!="routed"} > 0)) == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: No director holds the VIPs
          description: "`lvsctl status` shows the cause. If quorum is lost, see docs/recovery.md."
      - alert: LvsmeshSetDark
        expr: max by (fleet, set) (lvsmesh_set_holding{set!="default"}) == 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "No director holds the failover set {{ $labels.set }}"
          description: "`lvsctl status` shows the cause."
      - alert: LvsmeshFleetUnreachable
        # While any agent is up, the two alerts above report the loss of all directors.
        # Only agents list the targets, so a Prometheus that starts during an outage has none.
        expr: absent(up{job="lvsmesh"}) or max by (fleet) (up{job="lvsmesh"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: No agent of the fleet is reachable, so its VIPs are probably down
      - alert: LvsmeshVipNotAnnounced
        expr: max by (fleet, vip) (lvsmesh_route_wanted) unless on (fleet, vip) (lvsmesh_route_state{state!="withdrawn"} == 1 unless on (instance, vip) lvsmesh_route_exported == 0)
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "No director is known to announce the routed VIP group {{ $labels.vip }}"
          description: "`lvsctl vip status` shows the cause for each director."
      - alert: LvsmeshDirectorNotReady
        expr: lvsmesh_route_wanted == 1 unless on (instance, vip) lvsmesh_route_state{state="ready"} == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready for the routed VIP group {{ $labels.vip }}"
          description: "`lvsctl vip status` shows the cause."
      - alert: LvsmeshBgpDown
        expr: lvsmesh_bgp_session_up == 0 or lvsmesh_route_exported == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A BGP session of {{ $labels.instance }} is down or does not export its VIPs"
          description: "`lvsctl doctor --all` names it."
      - alert: LvsmeshTwoHolders
        expr: sum by (fleet) (lvsmesh_holding) > 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "Split brain: more than one director holds the VIPs"
          description: See "Two holders" in docs/troubleshooting.md.
      - alert: LvsmeshSetHasTwoHolders
        expr: sum by (fleet, set) (lvsmesh_set_holding{set!="default"}) > 1
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: "More than one director holds the failover set {{ $labels.set }}"
          description: "Its segment is split, or no director can serve all its VIP groups. `lvsctl status` shows which."
      - alert: LvsmeshNoLeader
        expr: max by (fleet) (lvsmesh_raft_leader or lvsmesh_vip_verdict{verdict=~"serving|degraded"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: The fleet has no leader
          description: A majority of the voters is unreachable, so nothing can be changed.
      - alert: LvsmeshNoLeader
        # As during the reboot of one machine of a pair.
        expr: (max by (fleet) (lvsmesh_raft_leader) and on (fleet) lvsmesh_vip_verdict{verdict=~"serving|degraded"} == 1) == 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: The fleet has no leader, but a holder serves
          description: A majority of the voters is unreachable, so nothing can be changed.
      - alert: LvsmeshDegraded
        # Only the leader and the holders export the series, so it has gaps while leadership moves.
        expr: max by (fleet) (max_over_time(lvsmesh_status_faults[1m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The fleet stays degraded, and not because of a drain or a trial
          description: "`lvsctl status` shows the cause."
      - alert: LvsmeshLogFailed
        expr: lvsmesh_raft_log_failed == 1
        labels: { severity: critical }
        annotations:
          summary: "The Raft log of {{ $labels.instance }} cannot be written"
          description: Its disk is full, broken or frozen. The node neither votes nor acknowledges until the disk recovers.
      - alert: LvsmeshNodeDown
        expr: up{job="lvsmesh"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The agent of {{ $labels.instance }} is unreachable"
      - alert: LvsmeshNotConverged
        expr: lvsmesh_converged == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The kernel of {{ $labels.instance }} does not match the document"
          description: "`lvsctl status` shows the failing operation."
      - alert: LvsmeshRealServerDown
        expr: min by (fleet, pool, real_server) (lvsmesh_real_server_up) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Real server {{ $labels.real_server }} of pool {{ $labels.pool }} fails its health check"
      - alert: LvsmeshOnSorryPool
        expr: max by (fleet, service) (lvsmesh_service_sorry) == 1
        labels: { severity: critical }
        annotations:
          summary: "Service {{ $labels.service }} is on its sorry pool"
          description: "Its own pool is below its quorum; `lvsctl status` shows the cause."
      - alert: LvsmeshServiceDown
        expr: max by (fleet, service) (lvsmesh_service_verdict{verdict="down"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Service {{ $labels.service }} is down: its pool serves no client"
          description: "`lvsctl status` shows the cause."
      - alert: LvsmeshServiceUnknown
        expr: max by (fleet, service) (lvsmesh_service_verdict{verdict="unknown"}) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Service {{ $labels.service }} may be down"
          description: "`lvsctl status` shows the cause."
      - alert: LvsmeshVipGroupNotServing
        # Fires after 30 s if the group is down, or if a tracked item fails on the holder and no standby is better. Any
        # other unknown state counts only once it has lasted 30 s, and so fires after a minute.
        expr: max by (fleet, vip) (lvsmesh_vip_verdict{verdict="down"} or lvsmesh_vip_reason{reason="tracked-item-fails"} or (lvsmesh_vip_verdict{verdict="unknown"} unless on (fleet, instance, vip) max_over_time(lvsmesh_vip_verdict{verdict=~"serving|degraded"}[35s]) == 1)) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "VIP group {{ $labels.vip }} is or may be down"
          description: "`lvsctl status` shows the cause."
      - alert: LvsmeshDataPathFails
        expr: max by (fleet, service) (lvsmesh_service_path_failing) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Connections or probes to service {{ $labels.service }} do not complete"
          description: "`lvsctl probe {{ $labels.service }}` names the hop that fails."
      - alert: LvsmeshTrackedItemFails
        expr: lvsmesh_track_failing == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Tracked item {{ $labels.item }} fails on {{ $labels.instance }}"
          description: "`lvsctl doctor --all` shows its output."
      - alert: LvsmeshSinglePointOfFailure
        expr: max by (fleet) (lvsmesh_single_points_of_failure) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The failure of one node would take the VIPs down"
          description: "`lvsctl status` names the node and the reason."
      - alert: LvsmeshPathDown
        expr: lvsmesh_paths_down > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "One of two paths between voters has stopped working"
          description: "`lvsctl status` names the voter and the address."
      - alert: LvsmeshLossyLink
        expr: lvsmesh_links_lossy > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} loses packets on the link to another voter, and its clients may too"
          description: "`lvsctl status` names the voter and the loss."
      - alert: LvsmeshNotReadyToTakeOver
        expr: lvsmesh_takeover_obstacles > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready to take over the VIPs"
          description: "`lvsctl doctor --all` names it."
      - alert: LvsmeshDiscoveryFails
        expr: max by (fleet, pool) (lvsmesh_pool_source_failed) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The discovery source of pool {{ $labels.pool }} is failing"
          description: "The pool keeps its last real servers. `lvsctl status` shows the error."
      - alert: LvsmeshDiverged
        expr: max by (fleet) (lvsmesh_raft_diverged_nodes) > 0
        for: 10s
        labels: { severity: critical }
        annotations:
          summary: A node's replicated state differs from the leader's
          description: "`lvsctl status` names the node. For the repair, see docs/recovery.md."
      - alert: LvsmeshNotificationsFail
        expr: max by (fleet) (lvsmesh_notifications_failing) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Mail or a webhook is not delivered
          description: "`lvsctl status` shows the target and the error."
      - alert: LvsmeshNotifyScriptFails
        expr: lvsmesh_notify_scripts_failing > 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "A notify script has failed on {{ $labels.instance }}"
          description: "`lvsctl status` shows the script and the error."
      - alert: LvsmeshPublishingFails
        expr: max by (fleet) (lvsmesh_publishing_failing) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Services cannot be published to a registry
          description: "`lvsctl status` shows the registry and the error."
      - alert: LvsmeshHoldersChange
        # `increase` extrapolates, so three failovers give slightly more than 3.
        expr: sum by (fleet, set) (increase(lvsmesh_failovers_total[30m])) > 3.5
        labels: { severity: warning }
        annotations:
          summary: "The VIPs of failover set {{ $labels.set }} are flapping between directors"
          description: A holder that is short of CPU time or loses packets cannot renew its lease.
      - alert: LvsmeshAddressConflict
        expr: lvsmesh_vip_address_conflicts > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Another host uses a VIP that {{ $labels.instance }} holds"
          description: "`lvsctl status` shows the address and the host's MAC address."
      - alert: LvsmeshDrift
        expr: increase(lvsmesh_drift_repaired_total[15m]) > 0
        labels: { severity: info }
        annotations:
          summary: "Another program changed lvsmesh's kernel state on {{ $labels.instance }}"
          description: "The agent reverted it; `lvsctl status` shows the last change."
      - alert: LvsmeshConntrackFull
        expr: max_over_time(lvsmesh_conntrack_full[5m]) == 1
        labels: { severity: critical }
        annotations:
          summary: "The connection tracking table of {{ $labels.instance }} is full"
          description: "New connections may be dropped. Raise net.netfilter.nf_conntrack_max."
      - alert: LvsmeshCertificateEnds
        expr: lvsmesh_certificate_expiring == 1
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires soon, or is not valid"
          description: "`lvsctl doctor` shows the expiry and the remedy."
      - alert: LvsmeshOperatorCertificateEnds
        expr: max by (fleet, operator) (lvsmesh_operator_certificate_expiring) == 1
        labels: { severity: warning }
        annotations:
          summary: "The certificate of operator {{ $labels.operator }} expires soon, or has expired"
          description: "`lvsctl doctor` shows the expiry and the command that replaces it."

use lvsmesh_core::verdict::service_health::Reason as Why;
use lvsmesh_proto::v1::{FailbackStatus, PoolStatus};

use super::*;

fn strings(items: &[&str]) -> Vec<String> {
    items.iter().map(|&item| item.to_owned()).collect()
}

fn node(id: u64, name: &str, roles: &[&str], raft: &str, address: &str) -> NodeStatus {
    NodeStatus {
        id,
        name: name.into(),
        roles: strings(roles),
        raft: raft.into(),
        addresses: strings(&[address]),
        reachable: true,
        revision: 7,
        converged: true,
        version: "0.1.0".into(),
        ..NodeStatus::default()
    }
}

fn real_server(address: &str, weight: u32, node: &str, reason: &str) -> RealServerStatus {
    RealServerStatus {
        address: address.into(),
        weight,
        serving: reason.is_empty(),
        node: node.into(),
        reason: reason.into(),
        intended: Some(reason.is_empty()),
        ..Default::default()
    }
}

fn set_verdict(service: &mut ServiceStatus, reason: &Why) {
    service.verdict = reason.level().name().into();
    service.reasons = vec![reason.into()];
}

fn healthy_status() -> StatusResponse {
    StatusResponse {
        adaptive_policy: String::new(),
        fleet: "blue".into(),
        leader: "lvs-1".into(),
        quorum: true,
        revision: 7,
        vips: vec![VipStatus {
            trial: None,
            external_priority: 0,
            takeover_obstacle: None,
            takeover_risk: None,
            unserved_addresses: Vec::new(),
            advertised: false,
            failover_set: String::new(),
            unclaimed_reason: String::new(),
            name: "web".into(),
            addresses: strings(&["192.168.3.100"]),
            holder: "lvs-1".into(),
            epoch: 3,
            lease_remaining_ms: 163,
            promise_ms: 200,
            gated: true,
            ungated_reason: String::new(),
            also_on: vec![],
            silent: false,
            disconnected: false,
            verdict: String::new(),
            reasons: Vec::new(),
            authority: "lease".into(),
            failback: None,
            routed: None,
        }],
        services: vec![ServiceStatus {
            name: "web".into(),
            listens: strings(&["tcp 192.168.3.100:80"]),
            scheduler: "wlc".into(),
            verdict: "serving".into(),
            ready: 2,
            total: 2,
            real_servers: vec![
                real_server("192.168.3.3:80", 3, "web-1", ""),
                real_server("192.168.3.102:80", 3, "lvs-2", ""),
            ],
            sorry: vec![],
            ..Default::default()
        }],
        nodes: vec![
            node(1, "lvs-1", &["director"], "voter", "192.168.3.101"),
            node(2, "lvs-2", &["director", "realserver"], "voter", "192.168.3.102"),
            node(3, "web-1", &["realserver"], "witness", "192.168.3.3"),
        ],
        warnings: vec![],
        answered_by: "lvs-2".into(),
        pools: vec![PoolStatus {
            name: "web".into(),
            source: "listed".into(),
            ..PoolStatus::default()
        }],
        concerns: vec![],
        revisions: Vec::new(),
        subnets: Vec::new(),
        overrides: vec![],
        trial: None,
        summary: None,
        drains: vec![],
    }
}

#[test]
fn overrides_are_listed_with_author_and_expiry() {
    let override_status = |what: &str, verdict: &str, end_unix_ms| OverrideStatus {
        what: what.into(),
        pool: String::new(),
        verdict: verdict.into(),
        author: "operator/ann".into(),
        unix_ms: 1,
        message: "the check\nis wrong".into(),
        end_unix_ms,
    };
    let all = [
        override_status("192.168.3.3", "up", 7_200_000),
        override_status("192.168.3.102:80", "weight 5", 0),
    ];
    insta::assert_snapshot!(override_table(&all), @r"
    OVERRIDE          SET TO    BY            UNTIL
    192.168.3.3       up        operator/ann  1970-01-01T02:00:00Z  the check is wrong
    192.168.3.102:80  weight 5  operator/ann  cleared               the check is wrong
    ");
}

#[test]
fn stall_beyond_the_tolerance_is_a_note_that_names_a_profile() {
    let added_text = |longest_ms, profile: &str, wide| {
        let mut status = healthy_status();
        let without_stall = render_status(&status, wide);
        let sufficient_profile = profile.to_owned();
        status.nodes[0].stall =
            Some(lvsmesh_proto::v1::Stall { longest_ms, tolerance_ms: 135, sufficient_profile });
        assert_eq!(degraded_reasons(&status), degraded_reasons(&healthy_status()));
        let text = render_status(&status, wide);
        text.lines().filter(|line| !without_stall.contains(line)).collect::<String>()
    };
    assert_eq!(added_text(135, "default", false), "");
    assert_eq!(
        added_text(135, "default", true),
        "note: lvs-1: longest stall in the last hour 135 ms, tolerance 135 ms"
    );
    assert_eq!(
        added_text(300, "relaxed", false),
        "note: lvs-1: longest stall in the last hour 300 ms, tolerance 135 ms; \
         `profile = \"relaxed\"` under an uncommented `[beat]` would have tolerated it"
    );
    assert!(added_text(2000, "", false).ends_with("; no profile would have tolerated it"));
}

#[test]
fn healthy_fleet_status_is_compact() {
    insta::assert_snapshot!(render_status(&healthy_status(), false), @r"
    fleet     blue
    leader    lvs-1
    revision  7
    seen by   lvs-2

    VIP  ADDRESSES      HOLDER  EPOCH   LEASE
    web  192.168.3.100  lvs-1       3  163 ms

    SERVICE
    web  tcp 192.168.3.100:80  2/2 ready  wlc    serving
      192.168.3.3:80           weight 3   web-1  serving
      192.168.3.102:80         weight 3   lvs-2  serving

    NODE   ID  ROLES                 RAFT     ADDRESSES      REVISION  VERSION  STATE
    lvs-1   1  director              voter    192.168.3.101         7  0.1.0    converged
    lvs-2   2  director, realserver  voter    192.168.3.102         7  0.1.0    converged
    web-1   3  realserver            witness  192.168.3.3           7  0.1.0    converged
    ");
}

#[test]
fn wide_status_adds_drains_pools_and_extra_columns() {
    let mut status = healthy_status();
    status.services[0].sorry = vec![SorryStatus {
        pool: "page".into(),
        reason: String::new(),
        real_servers: vec![RealServerStatus {
            serving: false,
            ..real_server("192.168.3.9:80", 1, "", "")
        }],
    }];
    status.nodes[0].operations = 12;
    status.nodes[0].foreign = strings(&["tcp 192.168.3.101:25"]);
    status.drains = vec![DrainStatus {
        what: "192.168.3.3".into(),
        pool: String::new(),
        service: String::new(),
        author: "operator/ann".into(),
        unix_ms: 1_709_210_096_789,
        message: "new\nkernel".into(),
        for_reboot: true,
        closed: false,
    }];
    let narrow = render_status(&status, false);
    assert!(!narrow.contains("DRAINED") && !narrow.contains("192.168.3.9:80"), "{narrow}");
    insta::assert_snapshot!(render_status(&status, true), @r"
    fleet     blue
    leader    lvs-1
    revision  7
    seen by   lvs-2

    VIP  ADDRESSES      HOLDER  EPOCH   LEASE  PROMISE  GATE    ALSO ON
    web  192.168.3.100  lvs-1       3  163 ms   200 ms  in use  -

    SERVICE
    web  tcp 192.168.3.100:80  2/2 ready  wlc        serving
      192.168.3.3:80           weight 3   web-1      serving
      192.168.3.102:80         weight 3   lvs-2      serving
      sorry pool page          1/1 ready             standby
      192.168.3.9:80           weight 1   unmanaged  standby

    POOL  SOURCE  REAL SERVERS  STATE
    web   listed             0  -

    DRAINED      SERVICES  BY            SINCE                 UNTIL
    192.168.3.3  all       operator/ann  2024-02-29T12:34:56Z  the machine is up again  new kernel

    NODE   ID  ROLES                 RAFT     ADDRESSES      REVISION  VERSION  STATE      OPERATIONS  REPAIRED  FOREIGN SERVICES
    lvs-1   1  director              voter    192.168.3.101         7  0.1.0    converged          12         0  tcp 192.168.3.101:25
    lvs-2   2  director, realserver  voter    192.168.3.102         7  0.1.0    converged           0         0  -
    web-1   3  realserver            witness  192.168.3.3           7  0.1.0    converged           0         0  -

    ALL WARNINGS
      lvs-1: unmanaged IPVS services: tcp 192.168.3.101:25
    ");
}

#[test]
fn lost_capacity_or_redundancy_is_reported_as_degraded() {
    let mut status = healthy_status();
    status.warnings = strings(&["drift repaired once"]);
    status.services[0].ready = 1;
    status.nodes[2].converged = false;
    assert_eq!(degraded_reasons(&status), [""; 0], "no alarm");

    status.vips[0].also_on = strings(&["lvs-2"]);
    status.vips.push(VipStatus {
        name: "mail".into(),
        holder: "lvs-1".into(),
        authority: "sticky".into(),
        ..VipStatus::default()
    });
    status.vips.push(VipStatus { name: "dns".into(), ..VipStatus::default() });
    status.vips.push(VipStatus {
        name: "ntp".into(),
        holder: "lvs-1".into(),
        silent: true,
        ..VipStatus::default()
    });
    assert!(
        render_status(&status, false).contains("lvs-1 (not announcing)"),
        "{}",
        render_status(&status, false)
    );
    status.services[0].ready = 0;
    status.services.push(ServiceStatus { name: "empty".into(), ..ServiceStatus::default() });
    status.services.iter_mut().for_each(|service| set_verdict(service, &Why::NoHolder));
    status.nodes[1].reachable = false;
    insta::assert_snapshot!(degraded_reasons(&status).join("\n"), @r"
    VIP group web is also on lvs-2
    VIP group mail is held without a lease
    VIP group dns has no holder
    VIP group ntp is held but not announced by lvs-1
    service web is down: no director holds the VIP
    service empty is down: no director holds the VIP
    node lvs-2 is unreachable
    ");
}

#[test]
fn named_set_has_its_own_row_and_failback_and_needs_no_lease() {
    let mut status = healthy_status();
    let failback = FailbackStatus {
        to: "lvs-1".into(),
        waits_for: "move".into(),
        ..FailbackStatus::default()
    };
    let db = VipStatus {
        name: "db".into(),
        addresses: strings(&["192.168.3.110"]),
        failover_set: "db".into(),
        holder: "lvs-2".into(),
        authority: "vrrp-fallback".into(),
        failback: Some(failback),
        ..VipStatus::default()
    };
    status.vips.push(db.clone());
    insta::assert_snapshot!(vip_table(&status.vips, false), @r"
    VIP  SET      ADDRESSES      HOLDER  EPOCH   LEASE
    web  default  192.168.3.100  lvs-1       3  163 ms
    db   db       192.168.3.110  lvs-2       -       -
      set db: failback to lvs-1 now
    ");
    assert_eq!(degraded_reasons(&status), [""; 0]);
    status.vips.push(VipStatus { name: "dns".into(), holder: "lvs-1".into(), ..db });
    assert_eq!(
        degraded_reasons(&status),
        ["failover set db is split: its groups are on lvs-1, lvs-2"]
    );
}

#[test]
fn failure_reasons_appear_beside_affected_objects() {
    let mut status = healthy_status();
    status.vips[0].also_on = strings(&["lvs-2"]);
    status.services.push(ServiceStatus {
        name: "dns".into(),
        listens: strings(&["udp 192.168.3.100:53", "udp [2001:db8::100]:53"]),
        scheduler: "rr".into(),
        ready: 1,
        total: 5,
        real_servers: vec![
            real_server("192.168.3.9:53", 0, "", ""),
            RealServerStatus {
                serving: true,
                ..real_server("192.168.3.7:53", 0, "", "drained by operator/ann: new kernel")
            },
            real_server(
                "[2001:db8:0:3:0:0:0:9]:53",
                1,
                "",
                "health check failed: refused (4 probes in a row)",
            ),
            real_server("192.168.3.102:53", 1, "lvs-2", "lvs-2: VIP 192.168.3.100 not on lo"),
            RealServerStatus {
                serving: true,
                ..real_server(
                    "192.168.3.8:53",
                    65_535,
                    "",
                    "kept by min_healthy 1: health check failed: timed out",
                )
            },
        ],
        sorry: vec![],
        ..Default::default()
    });
    set_verdict(&mut status.services[1], &Why::RealServersDown { down: 2, total: 5 });
    status.pools.push(PoolStatus {
        name: "dns".into(),
        source: "dns".into(),
        state: "stale".into(),
        reason: "SERVFAIL for _dns._udp.example.net.".into(),
        real_servers: 4,
        ..PoolStatus::default()
    });
    status.nodes[1].converged = false;
    status.nodes[1].warnings = strings(&["the kernel has no IPVS: install linux-image-amd64"]);
    status.nodes[2] = NodeStatus { reachable: false, revision: 0, ..status.nodes[2].clone() };
    status.nodes[0].foreign = strings(&["tcp 192.168.3.9:25", "fwmark 7"]);
    status.nodes[0].drift_repaired = 2;
    status.nodes[0].last_drift = "add service tcp 192.168.3.100:80 (wlc)".into();
    status.warnings = strings(&["node web-1 has been silent for 12 s"]);
    insta::assert_snapshot!(render_status(&status, false), @r"
    fleet     blue
    leader    lvs-1
    revision  7
    seen by   lvs-2

    VIP  ADDRESSES      HOLDER  EPOCH   LEASE
    web  192.168.3.100  lvs-1       3  163 ms

    SERVICE
    web  tcp 192.168.3.100:80                          2/2 ready     wlc        serving
      192.168.3.3:80                                   weight 3      web-1      serving
      192.168.3.102:80                                 weight 3      lvs-2      serving
    dns  udp 192.168.3.100:53, udp [2001:db8::100]:53  1/5 ready     rr         degraded: 2 of 5 real servers are down
      192.168.3.9:53                                   weight 0      unmanaged  drained
      192.168.3.7:53                                   weight 0      unmanaged  drained by operator/ann: new kernel
      [2001:db8:0:3:0:0:0:9]:53                        weight 1      unmanaged  out: health check failed: refused (4 probes in a row)
      192.168.3.102:53                                 weight 1      lvs-2      out: lvs-2: VIP 192.168.3.100 not on lo
      192.168.3.8:53                                   weight 65535  unmanaged  serving: kept by min_healthy 1: health check failed: timed out

    POOL  SOURCE  REAL SERVERS  STATE
    dns   dns                4  stale  SERVFAIL for _dns._udp.example.net.

    NODE   ID  ROLES                 RAFT     ADDRESSES      REVISION  VERSION  STATE
    lvs-1   1  director              voter    192.168.3.101         7  0.1.0    converged
    lvs-2   2  director, realserver  voter    192.168.3.102         7  0.1.0    converging
    web-1   3  realserver            witness  192.168.3.3           -  0.1.0    unreachable
    ");
    insta::assert_snapshot!(warning_list(&status), @r"
    ALL WARNINGS
      node web-1 has been silent for 12 s
      vip web: also on lvs-2
      lvs-1: unmanaged IPVS services: tcp 192.168.3.9:25, fwmark 7
      lvs-1: drift repaired 2 times, last: add service tcp 192.168.3.100:80 (wlc)
      lvs-2: the kernel has no IPVS: install linux-image-amd64
    ");
}

#[test]
fn service_table_lists_sorry_pools_with_the_reason_for_an_active_one() {
    let mut status = healthy_status();
    let standby =
        |address: &str| RealServerStatus { serving: false, ..real_server(address, 1, "", "") };
    let last = SorryStatus {
        pool: "page".into(),
        reason: String::new(),
        real_servers: vec![
            standby("192.168.3.20:80"),
            real_server("192.168.3.21:80", 1, "", "health check failed: refused"),
        ],
    };
    status.services[0].sorry = vec![last.clone()];
    assert_eq!(degraded_reasons(&status), [""; 0], "it only stands by");
    let render = |status: &StatusResponse| {
        let text = service_table(&status.services, &status.vips, false);
        text.lines().skip(1).collect::<Vec<_>>().join("\n")
    };
    let healthy = render(&status);
    let reason = "pool web has an available weight of 3, but its quorum needs 4";
    let service = &mut status.services[0];
    service.ready = 0;
    service.real_servers = vec![
        real_server("192.168.3.3:80", 3, "web-1", "health check failed: refused"),
        RealServerStatus {
            serving: true,
            ..real_server("192.168.3.102:80", 0, "lvs-2", &format!("no new connections: {reason}"))
        },
    ];
    let active = SorryStatus {
        pool: "spare".into(),
        reason: reason.into(),
        real_servers: vec![real_server("192.168.3.9:80", 1, "", "")],
    };
    service.sorry = vec![active, last];
    set_verdict(service, &Why::Sorry { pool: "spare".into(), because: reason.into() });
    assert_eq!(
        degraded_reasons(&status),
        [format!("service web is down: on sorry pool spare: {reason}")]
    );
    insta::assert_snapshot!(healthy + "\n\n" + &render(&status), @r"
    web  tcp 192.168.3.100:80  2/2 ready  wlc        serving
      192.168.3.3:80           weight 3   web-1      serving
      192.168.3.102:80         weight 3   lvs-2      serving
      sorry pool page          1/2 ready             standby
      192.168.3.21:80          weight 1   unmanaged  out: health check failed: refused

    web  tcp 192.168.3.100:80  0/2 ready  wlc        down: on sorry pool spare: pool web has an available weight of 3, but its quorum needs 4
      192.168.3.3:80           weight 3   web-1      out: health check failed: refused
      192.168.3.102:80         weight 0   lvs-2      no new connections: pool web has an available weight of 3, but its quorum needs 4
      sorry pool spare         1/1 ready             serves
      192.168.3.9:80           weight 1   unmanaged  serving (no agent)
      sorry pool page          1/2 ready             standby
      192.168.3.21:80          weight 1   unmanaged  out: health check failed: refused
    ");
}

#[test]
fn warning_is_shown_once_when_both_fleet_and_node_report_it() {
    let mut status = healthy_status();
    status.vips[0].holder = String::new();
    status.nodes[0].drift_repaired = 2;
    status.nodes[0].last_drift = "add service tcp 192.168.3.100:80 (wlc)".into();
    status.nodes[0].warnings = strings(&["the kernel has no IPVS"]);
    status.warnings = strings(&[
        "director lvs-1 cannot hold VIPs: the kernel has no IPVS",
        "lvs-1: the kernel has no IPVS",
        "lvs-1: 2 changes by others repaired, last: add service tcp 192.168.3.100:80 (wlc)",
    ]);
    let screen = warning_list(&status);
    assert_eq!(screen.matches("no IPVS").count(), 1, "{screen}");
    assert_eq!(screen.matches("add service").count(), 1, "{screen}");
}

#[test]
fn header_reports_missing_quorum() {
    let mut status = healthy_status();
    status.quorum = false;
    status.leader.clear();
    status.vips[0].holder.clear();
    status.vips[0].lease_remaining_ms = 0;
    let text = render_status(&status, false);
    let head: Vec<&str> = text.lines().take(7).collect();
    insta::assert_snapshot!(head.join("\n"), @r"
    fleet     blue
    leader    none, no quorum
    revision  7
    seen by   lvs-2

    VIP  ADDRESSES      HOLDER  EPOCH  LEASE
    web  192.168.3.100  none        3      -
    ");
}

#[test]
fn status_without_document_omits_vip_and_service_tables() {
    let empty = StatusResponse {
        vips: vec![],
        services: vec![],
        pools: vec![],
        revision: 0,
        ..healthy_status()
    };
    let text = render_status(&empty, false);
    assert!(
        !text.contains("VIP") && !text.contains("SERVICE") && text.contains("revision  0"),
        "{text}"
    );
}

#[test]
fn status_json_has_every_field_of_the_grpc_response() {
    let text = serde_json::to_string(&healthy_status()).unwrap();
    let value: serde_json::Value = serde_json::from_str(&text).unwrap();
    let keys =
        |value: &serde_json::Value| value.as_object().unwrap().keys().cloned().collect::<Vec<_>>();
    let sorted = |mut names: Vec<&'static str>| {
        names.sort_unstable();
        names
    };
    assert_eq!(
        keys(&value),
        sorted(vec![
            "adaptive_policy",
            "fleet",
            "leader",
            "quorum",
            "revision",
            "vips",
            "services",
            "nodes",
            "warnings",
            "answered_by",
            "pools",
            "overrides",
            "drains",
            "concerns",
        ])
    );
    assert_eq!(
        keys(&value["nodes"][0]),
        sorted(vec![
            "stop_outage",
            "stop_warning",
            "faults",
            "failure_outage",
            "id",
            "name",
            "roles",
            "raft",
            "addresses",
            "reachable",
            "revision",
            "converged",
            "version",
            "warnings",
            "foreign",
            "declared_down",
            "drift_repaired",
            "last_drift",
            "operations",
            "state",
            "state_since_unix_ms",
            "tracked",
            "started_unix_ms",
        ])
    );
    assert_eq!(value["services"][0]["real_servers"][1]["node"], "lvs-2");
    assert_eq!(value["vips"][0]["lease_remaining_ms"], 163);
    assert_eq!(value["vips"][0]["promise_ms"], 200);
}

#[test]
fn node_fault_makes_fleet_degraded() {
    let faults = vec!["node lvs-2 has diverged".to_owned()];
    let node = NodeStatus { name: "lvs-1".into(), reachable: true, faults, ..Default::default() };
    let status = StatusResponse { nodes: vec![node], ..Default::default() };
    assert_eq!(degraded_reasons(&status), ["lvs-1: node lvs-2 has diverged"]);
}

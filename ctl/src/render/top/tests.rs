use lvsmesh_proto::v1::{
    Concern, DirectorTraffic, RealServerStatus, RealServerTraffic, ServiceStatus, ServiceTraffic,
    StatusResponse, Summary, Traffic, VipStatus,
};

use super::*;

fn traffic(connections_per_second: u64) -> Option<Traffic> {
    Some(Traffic {
        connections_per_second,
        packets_in_per_second: connections_per_second * 10,
        bytes_in_per_second: connections_per_second * 12_345,
        active: 3,
        ..Traffic::default()
    })
}

/// Builds a sample in which `web` has four real servers, one of them down, and `dns` has `resolvers` real servers.
fn traffic_sample(resolvers: usize) -> WatchTrafficResponse {
    let real = |address: &str, state: &str| RealServerStatus {
        address: address.into(),
        weight: 3,
        state: state.into(),
        ..RealServerStatus::default()
    };
    let service = |name: &str, ready, real_servers: Vec<_>| ServiceStatus {
        name: name.into(),
        listens: vec![format!("tcp 192.0.2.{}:80", name.len())],
        verdict: if name == "web" { "degraded" } else { "serving" }.into(),
        ready,
        total: u32::try_from(real_servers.len()).unwrap(),
        real_servers,
        ..ServiceStatus::default()
    };
    let resolvers: Vec<_> =
        (0..resolvers).map(|it| format!("10.0.{}.{}:53", it / 250, it % 250)).collect();
    let concern = Concern {
        weight: "trouble".into(),
        what: "real server 192.0.2.13:80 gets no traffic: refused\x1b[2J".into(),
        command: "lvsctl explain web 192.0.2.13:80".into(),
    };
    let web = vec![
        real("192.0.2.11:80", "serves"),
        real("192.0.2.12:80", "drains"),
        real("192.0.2.13:80", "down"),
        real("192.0.2.14:80", "serves"),
    ];
    let dns = resolvers.iter().map(|address| real(address, "serves")).collect::<Vec<_>>();
    let status = StatusResponse {
        fleet: "blue".into(),
        answered_by: "lvs-2".into(),
        vips: vec![VipStatus { holder: "lvs-1".into(), ..VipStatus::default() }],
        services: vec![
            service("dns", u32::try_from(dns.len()).unwrap(), dns),
            service("web", 2, web),
        ],
        concerns: vec![concern],
        summary: Some(Summary { state: "serving".into(), ..Summary::default() }),
        ..StatusResponse::default()
    };
    let server_traffic =
        |address: &str, rate| RealServerTraffic { address: address.into(), traffic: traffic(rate) };
    let web = vec![server_traffic("192.0.2.11:80", 5), server_traffic("192.0.2.14:80", 70)];
    let services = vec![
        ServiceTraffic { service: "dns".into(), traffic: traffic(8120), real_servers: vec![] },
        ServiceTraffic { service: "web".into(), traffic: traffic(75), real_servers: web },
    ];
    let director = |name: &str, unread: &str| DirectorTraffic {
        director: name.into(),
        traffic: traffic(8195),
        unread: unread.into(),
    };
    WatchTrafficResponse {
        unix_ms: 1_709_210_096_000,
        status: Some(status),
        services,
        directors: vec![director("lvs-1", ""), director("lvs-2", "no answer")],
        events: vec![],
    }
}

#[test]
fn rows_are_sorted_by_severity_then_traffic() {
    insta::assert_snapshot!(render_plain_text(&traffic_sample(2)), @r"
    blue: serving, 1 warning   (seen by lvs-2 at 2024-02-29T12:34:56Z)
    ! real server 192.0.2.13:80 gets no traffic: refused [2J  `lvsctl explain web 192.0.2.13:80`

                                                  CONN/S     ACTIVE   PKT/S IN  PKT/S OUT     B/S IN    B/S OUT   INACTIVE
    lvs-1                  ▲ holds the VIPs         8195          3      81.9k          0       101M          0          0
    lvs-2                  unavailable
    web  tcp 192.0.2.3:80  ! 2 of 4 serving           75          3        750          0       925k          0          0
      192.0.2.13:80        ✕ down
      192.0.2.12:80        ◐ drains
      192.0.2.14:80        ● serves, weight 3         70          3        700          0       864k          0          0
      192.0.2.11:80        ● serves, weight 3          5          3         50          0      61.7k          0          0
    dns  tcp 192.0.2.3:80  ● 2 of 2 serving         8120          3      81.2k          0       100M          0          0
      10.0.0.0:53          ● serves, weight 3
      10.0.0.1:53          ● serves, weight 3
    ");
}

#[test]
fn reachable_director_without_ipvs_is_available_for_floating_ips() {
    let mut sample = traffic_sample(0);
    sample.services.clear();
    sample.directors[0].unread = "no IPVS".into();
    let node = |name: &str, reachable| v1::NodeStatus {
        name: name.into(),
        reachable,
        ..v1::NodeStatus::default()
    };
    sample.status.as_mut().unwrap().nodes = vec![node("lvs-1", true), node("lvs-2", false)];
    let text = render_plain_text(&sample);
    assert!(
        text.ends_with("lvs-1         ▲ holds the VIPs\nlvs-2         unavailable\n"),
        "{text}"
    );
}

#[test]
fn large_pool_does_not_hide_other_services() {
    let mut view = View::default();
    view.update(Some(Box::new(traffic_sample(1000))));
    let screen = view.render_frame(100, 24, false);
    assert_eq!(screen.len(), 24);
    assert!(screen.iter().all(|line| line.chars().count() <= 100), "{screen:#?}");
    let text = screen.join("\n");
    for expected in ["dns  tcp", "web  tcp", "✕ down", "and 99"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    // In list mode, scrolling reaches every real server.
    view.toggle_list_mode();
    view.scroll(isize::MAX);
    let list = view.render_frame(100, 24, false).join("\n");
    assert!(list.contains("dns 10.0.3.249:53") && !list.contains("✕ down"), "{list}");
    view.scroll(isize::MIN);
    assert!(view.render_frame(100, 24, false).join("\n").contains("✕ down"));
}

#[test]
fn escape_sequences_from_agent_are_neutralized() {
    let mut view = View::default();
    view.update(Some(Box::new(traffic_sample(1))));
    let screen = view.render_frame(200, 30, false).join("");
    assert!(screen.contains("refused [2J") && !screen.contains('\x1b'), "{screen}");
}

#[test]
fn failovers_are_marked_below_the_graph() {
    let mut view = View::default();
    for (second, rate) in [(0, 0), (2, 70), (4, 0), (6, 35), (8, 70)] {
        let mut sample = traffic_sample(1);
        sample.unix_ms += second * 1000;
        sample.services.truncate(1);
        sample.services[0].traffic = traffic(rate);
        if second == 4 {
            let moved = Event {
                number: 7,
                unix_ms: sample.unix_ms - 500,
                kind: "vips-moved".into(),
                node: "b".into(),
                text: "the VIPs moved from a to b".into(),
                ..Event::default()
            };
            sample.events = vec![moved];
        }
        view.update(Some(Box::new(sample)));
    }
    let screen = view.render_frame(100, 30, false);
    let graph = screen.iter().position(|line| line.contains("▁█▁▄█")).expect("there is a graph");
    assert_eq!(screen[graph], "70 conn/s       ▁█▁▄█");
    assert_eq!(screen[graph + 1], "failovers         ▲ b");
    assert!(screen[graph - 1].ends_with("the VIPs moved from a to b"));
}

#[test]
fn sort_column_wraps_around() {
    let mut view = View::default();
    view.update(Some(Box::new(traffic_sample(1))));
    assert!(view.render_frame(120, 30, false).join("").contains("*CONN/S"));
    view.shift_sort_column(-1);
    assert!(view.render_frame(120, 30, false).join("").contains("*INACTIVE"));
    view.shift_sort_column(1);
    view.shift_sort_column(1);
    assert!(view.render_frame(120, 30, false).join("").contains("*ACTIVE"));
}

#[test]
fn large_numbers_use_si_suffixes() {
    let cases = [
        (0, "0"),
        (9_999, "9999"),
        (12_345, "12.3k"),
        (999_999, "999k"),
        (1_234_567, "1.2M"),
        (98_765_432_109, "98.7G"),
        (u64::MAX, "18446744T"),
    ];
    for (number, expected) in cases {
        assert_eq!(rows::format_si(number), expected);
    }
}

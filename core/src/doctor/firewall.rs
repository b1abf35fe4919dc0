//! Finds rules on a director that take a service's connections, or drop packets of accepted ones.
//!
//! With direct routing and tunnels, connection tracking sees only the client's packets. With NAT it sees the replies
//! too, but only if the IPVS sysctl `conntrack` is on.
//!
//! | `conntrack` | state of the client's packets, if they are the only ones seen |
//! |---|---|
//! | off | FINs and resets are invalid, and all others are new |
//! | on | the SYN is new, and the packets that follow are invalid |

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::finding::{Check, Finding, Severity};
use super::ruleset::Fate;
use super::service_packets::{PacketRoutes, ServicePackets, nat_servers};
use crate::model::text::summarize;
use crate::model::{Document, Forwarding, Service, VipIndex};
use crate::verdict::data_path::{Diagnosis, Hop, Listener};

const TRANSLATION_REMEDY: &str = "run the container with `--network host`, or limit the rule to another address; \
     `iptables-save -t nat` or `nft list ruleset` shows it";
const TRACKING_REMEDY: &str =
    "set `conntrack` to 1 in `fleet.ipvs.sysctls.values`, together with `fleet.ipvs.notrack: true`";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    DropsInvalid,
    AcceptsOnlyNew,
    UntrackedNat,
}

/// Why NAT replies do not, or may not, pass the forward hook.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReplyProblem {
    DroppedUnlessTracked,
    Dropped,
    Undecided,
    Unlisted,
}

/// The result of [`check_firewall`].
#[derive(Clone, Debug, Default)]
pub struct FirewallReport {
    pub findings: Vec<Finding>,
    /// The descriptions of the findings whose rules certainly keep clients from being served.
    pub certain_drops: Vec<String>,
    /// By service name and VIP: the listeners whose clients a DNAT rule takes.
    pub translated: BTreeMap<(String, IpAddr), Diagnosis>,
}

/// Checks a director's firewall. `listings` has the output of `nft list ruleset` and of `iptables-save`.
/// `ipvs_conntrack` is whether the IPVS sysctl `conntrack` is on. `listeners` are those that the director may serve.
#[must_use]
pub fn check_firewall(
    listings: &[String],
    ipvs_conntrack: bool,
    document: &Document,
    listeners: &[Listener],
    routes: &dyn PacketRoutes,
) -> FirewallReport {
    let packets = ServicePackets::new(listings, document, routes);
    let (mut report, mut advised_to_track) = (FirewallReport::default(), BTreeSet::new());
    report_translations(&mut report, &packets, listeners);
    let mut obstructed: BTreeMap<ReplyProblem, (IpAddr, Vec<&str>)> = BTreeMap::new();
    for listener in listeners {
        let Some(first) = nat_servers(listener).next() else { continue };
        let found = match listings {
            [] => Some((ReplyProblem::Unlisted, first.address.ip())),
            _ => ReplyProblem::find(&packets, listener, ipvs_conntrack),
        };
        if let Some((problem, server)) = found {
            let (_, services) = obstructed.entry(problem).or_insert((server, Vec::new()));
            services.push(&listener.service.name);
        }
    }
    for (problem, (server, mut services)) in obstructed {
        services.dedup();
        let finding = problem.to_finding(&services, server);
        if finding.severity == Severity::Fault {
            report.certain_drops.push(finding.what.clone());
        }
        if problem == ReplyProblem::DroppedUnlessTracked {
            advised_to_track.extend(services);
        }
        report.findings.push(finding);
    }
    let services =
        document.services.iter().filter(|it| !advised_to_track.contains(it.name.as_str()));
    for (problem, services) in input_problems(&packets, ipvs_conntrack, document, services) {
        report.findings.push(problem.to_finding(&services, ipvs_conntrack));
        let is_dropped = |listener: &&Listener| {
            ipvs_conntrack
                && services.contains(&listener.service.name.as_str())
                && packets.one_way_request_fate(listener) == Fate::Dropped
        };
        let mut dropped: Vec<&str> =
            listeners.iter().filter(is_dropped).map(|it| it.service.name.as_str()).collect();
        dropped.dedup();
        if !dropped.is_empty() {
            report.certain_drops.push(problem.to_finding(&dropped, ipvs_conntrack).what);
        }
    }
    report
}

fn report_translations(
    report: &mut FirewallReport,
    packets: &ServicePackets<'_>,
    listeners: &[Listener],
) {
    let describe = |services: &str| {
        format!(
            "a DNAT rule, such as that of a published container port, takes the clients of {services} before IPVS"
        )
    };
    let mut services: Vec<&str> = Vec::new();
    for Listener { service, vip, .. } in listeners.iter().filter(|it| packets.is_translated(it)) {
        let diagnosis = Diagnosis {
            hop: Hop::Ipvs,
            cause: describe(&service.name),
            fix: TRANSLATION_REMEDY.to_owned(),
        };
        report.translated.insert((service.name.clone(), *vip), diagnosis);
        services.push(&service.name);
    }
    services.dedup();
    if !services.is_empty() {
        let problem = describe(&summarize(&services));
        report.findings.push(Finding::fault(Check::Firewall, &problem, TRANSLATION_REMEDY));
        report.certain_drops.push(problem);
    }
}

/// Returns the names of the services that each problem of the prerouting and input chains affects.
fn input_problems<'a>(
    packets: &ServicePackets<'_>,
    ipvs_conntrack: bool,
    document: &Document,
    services: impl Iterator<Item = &'a Service>,
) -> BTreeMap<Problem, Vec<&'a str>> {
    let groups = VipIndex::new(document);
    let firewalls = packets.state_filters();
    let has_notrack =
        document.fleet.ipvs.notrack || document.services.iter().any(|it| it.source_nat);
    let drops_invalid = firewalls.iter().any(|it| it.drops_invalid);
    let mut affected: BTreeMap<Problem, Vec<&str>> = BTreeMap::new();
    for service in services.filter(|it| !it.is_udp()) {
        let vips = groups.get(&service.vip).into_iter().flat_map(|group| service.served(group));
        let requests: Vec<_> = vips.map(|vip| packets.request(service, vip)).collect();
        let only_new =
            requests.iter().any(|request| firewalls.iter().any(|it| it.accepts_only_new(request)));
        let is_exempt =
            || requests.iter().any(|request| firewalls.iter().any(|it| it.exempts(request)));
        let drops_its_invalid = drops_invalid && !is_exempt();
        let problem = if service.forwarding != Forwarding::Nat {
            if only_new {
                Some(Problem::AcceptsOnlyNew)
            } else {
                (drops_its_invalid && !has_notrack).then_some(Problem::DropsInvalid)
            }
        } else if ipvs_conntrack || service.source_nat {
            None
        } else {
            // `notrack` does not help the replies, which such a firewall usually forwards only if they are tracked.
            (only_new || drops_its_invalid).then_some(Problem::UntrackedNat)
        };
        if let Some(problem) = problem {
            affected.entry(problem).or_default().push(&service.name);
        }
    }
    affected
}

impl ReplyProblem {
    /// Returns the listener's problem, and a real server that has it.
    fn find(
        packets: &ServicePackets<'_>,
        listener: &Listener,
        ipvs_conntrack: bool,
    ) -> Option<(Self, IpAddr)> {
        let is_tracked = ipvs_conntrack || listener.service.source_nat;
        let (fate, server) = packets.obstructed_replies(listener, is_tracked)?;
        let problem = if fate == Fate::Unknown {
            Self::Undecided
        } else if matches!(packets.obstructed_replies(listener, true), Some((Fate::Dropped, _))) {
            Self::Dropped
        } else {
            Self::DroppedUnlessTracked
        };
        Some((problem, server))
    }

    fn to_finding(self, services: &[&str], server: IpAddr) -> Finding {
        let replies = format!("NAT replies for {}, such as those of {server}", summarize(services));
        let dropped = format!("the firewall's FORWARD chain drops {replies}");
        let undecided = format!("cannot tell whether the firewall forwards {replies}");
        match self {
            Self::DroppedUnlessTracked => Finding::fault(
                Check::Firewall,
                format!("{dropped}, because IPVS does not track NAT connections"),
                TRACKING_REMEDY,
            ),
            Self::Dropped => Finding::fault(
                Check::Firewall,
                dropped,
                "accept the real servers' packets there; on a Docker host, run \
                 `iptables -I DOCKER-USER -s SUBNET -j ACCEPT`",
            ),
            Self::Undecided => Finding::note(
                Check::Firewall,
                undecided,
                "test from a client; replies are `established` only with the IPVS sysctl `conntrack` or `source_nat`",
            ),
            Self::Unlisted => Finding::note(
                Check::Firewall,
                undecided,
                "neither `nft` nor `iptables-save` listed the rules; install one, or test from a client",
            ),
        }
    }
}

impl Problem {
    fn to_finding(self, services: &[&str], ipvs_conntrack: bool) -> Finding {
        let names = summarize(services);
        let (cause, remedy) = match self {
            Self::DropsInvalid => (
                "drops packets that connection tracking considers invalid",
                "set `fleet.ipvs.notrack: true`, which needs the `nft` program",
            ),
            Self::AcceptsOnlyNew => (
                "opens ports only for `ct state new`",
                "accept `ct state { new, untracked }` (iptables: `--ctstate NEW,UNTRACKED`) on these ports, and set \
                 `fleet.ipvs.notrack: true`",
            ),
            Self::UntrackedNat => (
                "filters by connection state, but IPVS does not track NAT connections",
                TRACKING_REMEDY,
            ),
        };
        let effect = if ipvs_conntrack {
            format!("clients of {names} cannot complete a handshake")
        } else if self == Self::UntrackedNat {
            format!("replies for {names} may be dropped, and closed connections may count as open")
        } else {
            format!("IPVS sees no FIN or reset for {names}, and counts closed connections as open")
        };
        let severity = if ipvs_conntrack { Severity::Fault } else { Severity::Warning };
        let what = format!("the firewall {cause}, so {effect}");
        Finding { check: Check::Firewall, severity, what, remedy: remedy.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Listen, Marking, PortRange, Protocol, Vip};
    use crate::verdict::data_path::Server;

    const FIREWALLD: &str = include_str!("../../../tests/data/firewalld-1.3.3.nft");
    const JUMPS_TO_DROP: &str = "*filter\n:INPUT DROP [0:0]\n-A INPUT -j before\n\
                                 -A before -m conntrack --ctstate INVALID -j DROP\nCOMMIT\n";

    fn nft_chain(hook: &str, rules: &str) -> String {
        format!(
            "table inet f {{\n\tchain c {{\n\t\ttype filter hook {hook} priority filter; policy drop;\n{rules}\n}}\n}}"
        )
    }

    /// The clients are on `eth0`, and the real servers on this interface.
    struct ServersOn(&'static str);

    impl PacketRoutes for ServersOn {
        fn server_interfaces(&self, _: IpAddr) -> Vec<String> {
            vec![self.0.to_owned()]
        }

        fn client_interfaces(&self, group: &Vip, _: IpAddr) -> Vec<String> {
            vec![group.interface.clone()]
        }
    }

    /// Returns a service on 192.0.2.1:80 with the real server 10.8.0.2:80.
    fn site(forwarding: Forwarding) -> (Document, [Listener; 1]) {
        let vip = [192, 0, 2, 1].into();
        let service = Service { forwarding, ..Service::new("http", "web", 80, "web") };
        let document = Document {
            vips: vec![Vip::new("web", "eth0", 1, vec![vip])],
            services: vec![service.clone()],
            ..Document::default()
        };
        let servers = vec![Server { address: ([10, 8, 0, 2], 80).into(), forwarding, node: None }];
        (document, [Listener { service, vip, servers, stranded: false, draining: false }])
    }

    fn report(
        listing: &str,
        forwarding: Forwarding,
        notrack: bool,
        conntrack: bool,
    ) -> FirewallReport {
        let (mut document, listeners) = site(forwarding);
        document.fleet.ipvs.notrack = notrack;
        check_firewall(
            &[listing.to_owned()],
            conntrack,
            &document,
            &listeners,
            &ServersOn("br-lan"),
        )
    }

    /// Returns the findings, one per line.
    fn findings(listing: &str, forwarding: Forwarding, notrack: bool, conntrack: bool) -> String {
        let findings = report(listing, forwarding, notrack, conntrack).findings;
        let lines: Vec<String> =
            findings.iter().map(|it| format!("{}: {it}", it.severity.name())).collect();
        lines.join("\n")
    }

    #[test]
    fn dropping_invalid_packets_needs_notrack() {
        let verdict_map =
            nft_chain("input", "ct state vmap { invalid : drop, established : accept }");
        let marked = nft_chain("input", "meta mark 0 ct state invalid drop");
        for listing in [FIREWALLD, JUMPS_TO_DROP, &verdict_map, &marked] {
            let found = findings(listing, Forwarding::Dr, false, false);
            assert!(
                found.starts_with("warning") && found.contains("set `fleet.ipvs.notrack"),
                "{found}"
            );
            assert!(findings(listing, Forwarding::Dr, false, true).starts_with("fault"));
            assert_eq!(findings(listing, Forwarding::Dr, true, true), "");
        }
    }

    #[test]
    fn notrack_rule_that_is_not_understood_helps_only_if_it_names_the_vip_or_port() {
        let nft = |rule: &str| nft_chain("prerouting", &format!("{rule} notrack"));
        let iptables =
            |rule: &str| format!("*raw\n:PREROUTING ACCEPT\n-A PREROUTING {rule} -j CT --notrack");
        for (exemption, is_reported) in [
            (iptables("-m mark --mark 0x200/0xf00"), true),
            (iptables("-m mark --mark 0x200/0xf00 -d 192.0.2.1/32"), false),
            (nft("meta mark 0x00000200"), true),
            (nft("ip daddr . tcp dport { 192.0.2.9 . 53 }"), true),
            (nft("ip daddr . tcp dport { 192.0.2.1 . 80 }"), false),
        ] {
            let found =
                findings(&format!("{exemption}\n{JUMPS_TO_DROP}"), Forwarding::Dr, false, false);
            assert_eq!(found.contains("set `fleet.ipvs.notrack"), is_reported, "{exemption}");
        }
    }

    #[test]
    fn nat_needs_the_conntrack_sysctl() {
        for (listing, severity) in [(FIREWALLD, "fault"), (JUMPS_TO_DROP, "warning")] {
            let found = findings(listing, Forwarding::Nat, false, false);
            assert!(
                found.starts_with(severity) && found.contains("set `conntrack` to 1"),
                "{found}"
            );
            assert_eq!(findings(listing, Forwarding::Nat, false, true), "");
        }
    }

    #[test]
    fn forward_policy_drops_nat_replies_unless_a_rule_may_accept_them() {
        let docker =
            "oifname \"docker0\" ct state established,related accept\niifname \"docker0\" accept";
        let saved = "*filter\n:FORWARD DROP [0:0]\n:DOCKER-USER - [0:0]\n-A FORWARD -j DOCKER-USER\n\
                     -A FORWARD -i br-1f -j ACCEPT\n";
        for (listing, drops) in [
            (nft_chain("forward", docker), true),
            (nft_chain("forward", docker).replace("inet", "ip6"), false),
            (nft_chain("forward", "ct state established accept"), false),
            (format!("{FIREWALLD}\n{}", nft_chain("forward", "")), true),
            (saved.to_owned(), true),
            (format!("{saved}-A DOCKER-USER -s 10.8.0.0/24 -j ACCEPT\n"), false),
        ] {
            assert_eq!(
                findings(&listing, Forwarding::Nat, true, true).contains("FORWARD"),
                drops,
                "{listing}"
            );
            assert_eq!(findings(&listing, Forwarding::Dr, true, true), "");
        }
    }

    #[test]
    fn notrack_is_not_enough_for_nat() {
        let found = findings(JUMPS_TO_DROP, Forwarding::Nat, true, false);
        assert!(found.contains("replies for http may be dropped"), "{found}");
        assert_eq!(findings(JUMPS_TO_DROP, Forwarding::Nat, true, true), "");
    }

    #[test]
    fn port_that_is_open_only_for_new_packets_is_reported_despite_notrack() {
        for listing in [
            nft_chain("input", "tcp dport { 22, 70-90 } ct state new accept"),
            "*filter\n:INPUT DROP\n-A INPUT -p tcp -m state --state NEW -m tcp --dport 80 -j ACCEPT\n"
                .to_owned(),
        ] {
            let found = findings(&listing, Forwarding::Dr, true, false);
            assert!(found.contains("{ new, untracked }"), "{listing}: {found}");
        }
    }

    #[test]
    fn harmless_rules_are_not_reported() {
        for listing in [
            String::new(),
            nft_chain("forward", "ct state invalid drop"),
            nft_chain("input", "tcp dport 22 ct state new accept\ntcp dport 80 accept"),
            nft_chain("input", "tcp dport 80 ct state { new, untracked } accept"),
            nft_chain("input", "tcp dport 23 drop comment \"ct state invalid\""),
            JUMPS_TO_DROP.replace("-A INPUT -j before\n", ""),
            format!(
                "*raw\n:PREROUTING ACCEPT\n-A PREROUTING -d 192.0.2.1/32 -j CT --notrack\n{JUMPS_TO_DROP}"
            ),
        ] {
            assert_eq!(findings(&listing, Forwarding::Dr, false, false), "", "{listing}");
        }
    }

    #[test]
    fn forward_chain_is_judged_by_the_state_and_interface_of_untracked_replies() {
        for (rules, expected) in [
            ("ct state established,related accept", Some(("fault", "set `conntrack` to 1"))),
            ("ct state invalid accept", Some(("fault", "DOCKER-USER"))),
            ("iifname \"docker0\" accept\niifname \"wg0\" accept", Some(("fault", "10.8.0.2"))),
            ("ip saddr @servers accept", Some(("note", "cannot tell"))),
            ("iifname \"br-lan\" accept\nct state invalid drop", None),
        ] {
            let listing = nft_chain("forward", rules);
            let found = findings(&listing, Forwarding::Nat, false, false);
            let (severity, part) = expected.unwrap_or_default();
            assert_eq!(found.is_empty(), expected.is_none(), "{rules}: {found}");
            assert!(found.starts_with(severity) && found.contains(part), "{rules}: {found}");
            let certain = report(&listing, Forwarding::Nat, false, false).certain_drops;
            assert_eq!(certain.len(), usize::from(severity == "fault"), "{rules}");
        }
    }

    #[test]
    fn only_a_notrack_rule_that_may_match_replies_changes_their_state() {
        for (rule, severity) in [("ip daddr 192.0.2.1 notrack", "fault"), ("notrack", "note")] {
            let forward = nft_chain("forward", "ct state untracked accept");
            let listing = format!("{}\n{forward}", nft_chain("prerouting", rule));
            assert!(
                findings(&listing, Forwarding::Nat, true, false).starts_with(severity),
                "{rule}"
            );
        }
    }

    #[test]
    fn local_server_is_not_forwarded_and_unlisted_rules_are_noted() {
        let (document, listeners) = site(Forwarding::Nat);
        let check = |listings: &[String], interface| {
            check_firewall(listings, false, &document, &listeners, &ServersOn(interface)).findings
        };
        assert_eq!(check(&[nft_chain("forward", "")], "lo"), []);
        assert_eq!(check(&[], "eth1")[0].severity, Severity::Note);
    }

    #[test]
    fn handshake_is_not_certainly_dropped_if_all_replies_pass_the_director() {
        for (forwarding, interface) in [(Forwarding::Nat, "eth1"), (Forwarding::Dr, "lo")] {
            let (document, mut listeners) = site(Forwarding::Dr);
            listeners[0].servers[0].forwarding = forwarding;
            let report = check_firewall(
                &[FIREWALLD.to_owned()],
                true,
                &document,
                &listeners,
                &ServersOn(interface),
            );
            assert_eq!(report.certain_drops, [""; 0]);
        }
    }

    #[test]
    fn dropped_handshake_is_certain_only_if_no_earlier_rule_accepts_it() {
        let accepts_first = nft_chain("input", "tcp dport 80 accept\nct state invalid drop");
        for (listing, conntrack, count) in
            [(FIREWALLD, true, 1), (FIREWALLD, false, 0), (&accepts_first, true, 0)]
        {
            assert_eq!(
                report(listing, Forwarding::Dr, false, conntrack).certain_drops.len(),
                count
            );
        }
    }

    #[test]
    fn kube_proxys_counted_drop_of_invalid_packets_breaks_nat() {
        let listing = "*filter\n:FORWARD ACCEPT\n-A FORWARD -m conntrack --ctstate INVALID \
                       -m nfacct --nfacct-name  ct_state_invalid_dropped_pkts -j DROP\n";
        assert_eq!(report(listing, Forwarding::Nat, false, false).certain_drops.len(), 1);
        assert_eq!(findings(listing, Forwarding::Nat, false, true), "");
    }

    #[test]
    fn dnat_is_reported_only_if_it_certainly_takes_the_vip_and_port() {
        let docker = |conditions: &str| {
            format!(
                "*nat\n:PREROUTING ACCEPT\n-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER\n\
                 -A DOCKER -i docker0 -j RETURN\n-A DOCKER {conditions} -j DNAT --to-destination 172.17.0.2:80\n"
            )
        };
        let native = |rule: &str| {
            nft_chain("prerouting", rule)
                .replace("type filter", "type nat")
                .replace("policy drop", "")
        };
        let published = docker("! -i docker0 -p tcp -m tcp --dport 80");
        let notrack = nft_chain("prerouting", "ip daddr 192.0.2.1 notrack");
        let own_notrack = notrack.replace("inet f", "inet lvsmesh_conntrack");
        for (listing, is_taken) in [
            (published.clone(), true),
            (format!("{own_notrack}\n{published}"), true),
            (format!("{notrack}\n{published}"), false),
            (docker("-p tcp --dport 8080"), false),
            (docker("-p udp --dport 80"), false),
            (docker("-d 192.0.2.11/32 -p tcp --dport 80"), false),
            (docker("-s 10.0.0.0/8 -p tcp --dport 80"), false),
            (native("fib daddr type local tcp dport 80 counter dnat ip to 172.17.0.2"), true),
            (native("tcp dport 80 ct mark set ct mark | 0x00001000 dnat ip to 10.88.0.2:80"), true),
            (native("meta mark set 0x1 tcp dport 81 dnat ip to 10.88.0.2:80"), false),
            (native("tcp dport 80 redirect to :8080"), true),
            (native("dnat ip to tcp dport map { 81 : 172.17.0.2 }"), false),
            (native("tcp dport 80 drop"), false),
        ] {
            let report = report(&listing, Forwarding::Dr, false, false);
            assert_eq!(report.certain_drops.concat().contains("DNAT"), is_taken, "{listing}");
            assert_eq!(report.translated.len(), usize::from(is_taken), "{listing}");
        }
    }

    #[test]
    fn dnat_takes_a_marked_port_only_if_its_target_is_not_local() {
        let (mut document, mut listeners) = site(Forwarding::Dr);
        let ports = [80, 443].map(|port| PortRange { first: port, last: port }).to_vec();
        let marking = Some(Marking { protocol: Protocol::Tcp, ports });
        listeners[0].service.listen = Listen::Mark { mark: 1, marking };
        document.services = vec![listeners[0].service.clone()];
        let iptables =
            |rule: &str| format!("*nat\n:PREROUTING ACCEPT\n-A PREROUTING -p tcp {rule}");
        let nft = |rule: &str| {
            format!(
                "table inet n {{\nchain c {{\ntype nat hook prerouting priority dstnat;\n{rule}\n}}\n}}"
            )
        };
        for (listing, targets_interface, is_taken) in [
            (iptables("--dport 443 -j DNAT --to-destination 172.17.0.2:443"), "docker0", true),
            (iptables("--dport 443 -j DNAT --to-destination 192.0.2.11:8443"), "lo", false),
            (iptables("--dport 8443 -j DNAT --to-destination 172.17.0.2:443"), "docker0", false),
            (iptables("--dport 443 -j REDIRECT --to-ports 8443"), "docker0", false),
            (nft("tcp dport 80 dnat ip to 172.17.0.2"), "docker0", true),
            (nft("tcp dport 80 redirect to :8080"), "docker0", false),
        ] {
            let routes = ServersOn(targets_interface);
            let listings = [listing];
            let report = check_firewall(&listings, false, &document, &listeners, &routes);
            assert_eq!(report.translated.len(), usize::from(is_taken), "{listings:?}");
        }
    }
}

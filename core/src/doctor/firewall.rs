//! Finds rules on a director that drop packets of connections that they have accepted.
//!
//! With direct routing and tunnels, connection tracking sees only the client's packets. With NAT it sees the replies
//! too, but only if the IPVS sysctl `conntrack` is on.
//!
//! | `conntrack` | state of the client's packets, if they are the only ones seen |
//! |---|---|
//! | off | FINs and resets are invalid, and all others are new |
//! | on | the SYN is new, and the packets that follow are invalid |

use std::collections::BTreeMap;

use super::finding::{Check, Finding, Severity};
use super::firewall_rules::{Rule, drops_forwarded_replies, reachable_rules};
use crate::model::{Document, Forwarding, Listen, Service};
use crate::plan::NodePlan;

/// Maximum number of services that a finding names.
const MAX_NAMED: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    DropsInvalid,
    AcceptsOnlyNew,
    UntrackedNat,
    DropsNatReplies,
    ForwardPolicy,
}

/// Checks a director's firewall. `listings` has the output of `nft list ruleset` and of `iptables-save`.
/// `ipvs_conntrack` is whether the IPVS sysctl `conntrack` is on.
#[must_use]
pub fn check_firewall(
    listings: &[String],
    ipvs_conntrack: bool,
    document: &Document,
    plan: &NodePlan,
) -> Vec<Finding> {
    let firewalls: Vec<Firewall> = listings.iter().map(|it| Firewall::parse(it)).collect();
    let has_notrack = !plan.director.conntrack.notrack.is_empty();
    let drops_invalid = firewalls.iter().any(|it| it.drops_invalid);
    let mut affected: BTreeMap<Problem, Vec<&str>> = BTreeMap::new();
    let drops_replies =
        [false, true].map(|is_ipv6| listings.iter().any(|it| drops_forwarded_replies(it, is_ipv6)));
    for service in document.services.iter().filter(|it| it.forwarding == Forwarding::Nat) {
        let mut served = document.vip(&service.vip).into_iter().flat_map(|vip| service.served(vip));
        if served.any(|address| drops_replies[usize::from(address.is_ipv6())]) {
            affected.entry(Problem::ForwardPolicy).or_default().push(&service.name);
        }
    }
    for service in document.services.iter().filter(|it| !it.is_udp()) {
        let only_new = firewalls.iter().any(|it| it.accepts_only_new(service));
        let is_exempt = || firewalls.iter().any(|it| it.exempts(document, service));
        let drops_its_invalid = drops_invalid && !is_exempt();
        let problem = if service.forwarding != Forwarding::Nat {
            if only_new {
                Some(Problem::AcceptsOnlyNew)
            } else {
                (drops_its_invalid && !has_notrack).then_some(Problem::DropsInvalid)
            }
        } else if ipvs_conntrack || service.source_nat {
            None
        } else if firewalls.iter().any(|it| it.drops_invalid_replies) {
            Some(Problem::DropsNatReplies)
        } else {
            // `notrack` does not help the replies, which such a firewall usually forwards only if they are tracked.
            (only_new || drops_its_invalid).then_some(Problem::UntrackedNat)
        };
        if let Some(problem) = problem {
            affected.entry(problem).or_default().push(&service.name);
        }
    }
    affected
        .iter()
        .map(|(problem, services)| problem.to_finding(services, ipvs_conntrack))
        .collect()
}

/// Reports a connection tracking table that is nearly full. A full one drops new connections.
#[must_use]
pub fn check_conntrack_table(count: u64, max: u64) -> Option<Finding> {
    let problem = format!("the connection tracking table has {count} of at most {max} entries");
    let remedy = "raise net.netfilter.nf_conntrack_max, because a full table drops new connections";
    (max > 0 && count >= max - max / 10).then(|| Finding::warning(Check::Firewall, problem, remedy))
}

/// The rules of one listing that matter here.
struct Firewall {
    drops_invalid: bool,
    drops_invalid_replies: bool,
    accepting: Vec<Rule>,
    /// Rules that keep invalid packets from being dropped.
    exemptions: Vec<Rule>,
}

impl Firewall {
    fn parse(listing: &str) -> Self {
        let rules = reachable_rules(listing, &["prerouting", "input"]);
        let drops_invalid = rules.iter().any(Rule::drops_invalid);
        let (exemptions, mut accepting): (Vec<Rule>, Vec<Rule>) = rules
            .into_iter()
            .partition(|rule| rule.untracks() || (rule.accepts() && rule.names_state("invalid")));
        accepting.retain(Rule::accepts);
        let drops_invalid_replies =
            reachable_rules(listing, &["forward"]).iter().any(Rule::drops_invalid);
        Self { drops_invalid, drops_invalid_replies, accepting, exemptions }
    }

    /// Whether the service's port is open, but only for packets in the state `new`.
    fn accepts_only_new(&self, service: &Service) -> bool {
        let Some(port) = first_port(service) else { return false };
        let mut rules = self.accepting.iter().filter(|rule| rule.names_port(port)).peekable();
        rules.peek().is_some()
            && rules.all(|rule| rule.names_state("new") && !rule.names_state("untracked"))
    }

    fn exempts(&self, document: &Document, service: &Service) -> bool {
        let served = document.vip(&service.vip).into_iter().flat_map(|vip| service.served(vip));
        let addresses: Vec<String> = served.map(|address| address.to_string()).collect();
        self.exemptions.iter().any(|rule| {
            addresses.iter().any(|address| rule.names_address(address))
                || first_port(service).is_some_and(|port| rule.names_port(port))
        })
    }
}

fn first_port(service: &Service) -> Option<u16> {
    match &service.listen {
        Listen::Port { port, .. } => Some(*port),
        Listen::Mark { marking, .. } => Some(marking.as_ref()?.ports.first()?.first),
    }
}

impl Problem {
    fn to_finding(self, services: &[&str], ipvs_conntrack: bool) -> Finding {
        let mut names = services[..services.len().min(MAX_NAMED)].join(", ");
        if services.len() > MAX_NAMED {
            names += &format!(" and {} more", services.len() - MAX_NAMED);
        }
        let (cause, remedy) = match self {
            Self::DropsInvalid => (
                "drops packets that connection tracking considers invalid",
                "set `fleet.ipvs.notrack: true`, which needs the `nft` program",
            ),
            Self::ForwardPolicy => (
                "has a FORWARD chain with the policy `drop`, as on a Docker host",
                "accept the real servers' packets there, as with `iptables -I DOCKER-USER -s SUBNET -j ACCEPT`",
            ),
            Self::AcceptsOnlyNew => (
                "opens ports only for `ct state new`",
                "accept `ct state { new, untracked }` (iptables: `--ctstate NEW,UNTRACKED`) on these ports, and set \
                 `fleet.ipvs.notrack: true`",
            ),
            Self::UntrackedNat | Self::DropsNatReplies => (
                "filters by connection state, but IPVS does not track NAT connections",
                "set `conntrack` to 1 in `fleet.ipvs.sysctls.values`, together with `fleet.ipvs.notrack: true`",
            ),
        };
        let (severity, effect) = if self == Self::ForwardPolicy {
            (Severity::Fault, format!("NAT replies for {names} are dropped"))
        } else if ipvs_conntrack || self == Self::DropsNatReplies {
            (Severity::Fault, format!("clients of {names} cannot complete a handshake"))
        } else if self == Self::UntrackedNat {
            (
                Severity::Warning,
                format!(
                    "replies for {names} may be dropped, and closed connections may count as open"
                ),
            )
        } else {
            (
                Severity::Warning,
                format!(
                    "IPVS sees no FIN or reset for {names}, and counts closed connections as open"
                ),
            )
        };
        let what = format!("the firewall {cause}, so {effect}");
        Finding { check: Check::Firewall, severity, what, remedy: remedy.to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Vip;

    const FIREWALLD: &str = include_str!("../../../tests/data/firewalld-1.3.3.nft");
    const JUMPS_TO_DROP: &str = "*filter\n:INPUT DROP [0:0]\n-A INPUT -j before\n\
                                 -A before -m conntrack --ctstate INVALID -j DROP\nCOMMIT\n";

    fn nft_chain(hook: &str, rules: &str) -> String {
        format!(
            "table inet f {{\n\tchain c {{\n\t\ttype filter hook {hook} priority filter; policy drop;\n{rules}\n}}\n}}"
        )
    }

    /// Returns the findings for a service on 192.0.2.1:80, one per line.
    fn findings(listing: &str, forwarding: Forwarding, notrack: bool, conntrack: bool) -> String {
        let document = Document {
            vips: vec![Vip::new("web", "eth0", 1, vec![[192, 0, 2, 1].into()])],
            services: vec![Service { forwarding, ..Service::new("http", "web", 80, "web") }],
            ..Document::default()
        };
        let mut plan = NodePlan::default();
        plan.director.conntrack.notrack.extend(document.vips[0].served().filter(|_| notrack));
        let findings = check_firewall(&[listing.to_owned()], conntrack, &document, &plan);
        let lines: Vec<String> =
            findings.iter().map(|it| format!("{}: {it}", it.severity.name())).collect();
        lines.join("\n")
    }

    #[test]
    fn dropping_invalid_packets_needs_notrack() {
        let verdict_map =
            nft_chain("input", "ct state vmap { invalid : drop, established : accept }");
        for listing in [FIREWALLD, JUMPS_TO_DROP, verdict_map.as_str()] {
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
        let saved = "*filter\n:FORWARD DROP [0:0]\n-A FORWARD -j DOCKER-USER\n-A FORWARD -i br-1f -j ACCEPT\n";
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
    fn connection_tracking_table_is_reported_from_nine_tenths() {
        let is_reported = |(count, max)| check_conntrack_table(count, max).is_some();
        assert_eq!([(899, 1000), (900, 1000), (5, 0)].map(is_reported), [false, true, false]);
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
            "*filter\n-A INPUT -p tcp -m state --state NEW -m tcp --dport 80 -j ACCEPT\n"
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
            format!("*raw\n-A PREROUTING -d 192.0.2.1/32 -j CT --notrack\n{JUMPS_TO_DROP}"),
        ] {
            assert_eq!(findings(&listing, Forwarding::Dr, false, false), "", "{listing}");
        }
    }
}

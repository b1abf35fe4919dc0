//! Every forwarding method, with every scheduler that the kernel has, distributes real connections as that scheduler
//! should.
//!
//! The lab has a client, a director and two real servers on one network. The tests apply the agents' plans directly
//! (`plan_node`, `diff` and the kernel crate), because starting a fleet for each combination would take hours on an
//! emulated machine. The shared network is the hardest case for NAT: without policy routing rules, the real servers
//! would reply to the client directly.

mod both_roles;
mod marked;
mod site;

use std::collections::BTreeSet;

use lvsmesh_core::model::{Encapsulation, Forwarding, Scheduler, TunnelChecksum};
use lvsmesh_tests::Lab;
use site::{ForwardingVariant, Site};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum IpVersion {
    V4,
    V6,
}

impl IpVersion {
    const fn is_v6(self) -> bool {
        matches!(self, Self::V6)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Connections {
    Close,
    KeepOpen,
}

/// A scheduler's expected distribution of connections over two servers with equal weights, or weights 1 and 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Distribution {
    /// Connections alternate between the servers.
    Alternate,
    /// Connections are split exactly by weight, 1 to 3.
    Proportion,
    /// Open connections are spread evenly.
    Spread,
    /// One client and one VIP stay with one server.
    Same,
    /// The server with the highest weight gets all connections.
    Highest,
    /// The server with the highest weight gets connections until its open connections exceed its weight.
    Overflow,
}

fn expected_distribution(scheduler: Scheduler) -> Distribution {
    match scheduler {
        Scheduler::Rr => Distribution::Alternate,
        Scheduler::Wrr => Distribution::Proportion,
        Scheduler::Lc | Scheduler::Wlc | Scheduler::Sed | Scheduler::Nq => Distribution::Spread,
        Scheduler::Dh | Scheduler::Sh | Scheduler::Mh | Scheduler::Lblc | Scheduler::Lblcr => {
            Distribution::Same
        }
        Scheduler::Fo => Distribution::Highest,
        Scheduler::Ovf => Distribution::Overflow,
    }
}

impl Distribution {
    const fn weights(self) -> [u32; 2] {
        match self {
            Self::Alternate | Self::Spread | Self::Same => [1, 1],
            Self::Proportion | Self::Highest | Self::Overflow => [1, 3],
        }
    }

    /// Returns the number of connections to make, and whether they all stay open until the last one is made.
    const fn connection_pattern(self) -> (usize, Connections) {
        match self {
            Self::Alternate | Self::Same | Self::Highest => (4, Connections::Close),
            Self::Proportion => (8, Connections::Close),
            Self::Spread => (4, Connections::KeepOpen),
            // Four go to the server with weight 3, which accepts a connection while it has at most three. One goes to
            // the other.
            Self::Overflow => (5, Connections::KeepOpen),
        }
    }

    /// Whether `answers`, the index of the responding server for each connection, fits this distribution.
    fn matches_answers(self, answers: &[usize]) -> bool {
        let count_of = |server| answers.iter().filter(|answer| **answer == server).count();
        match self {
            Self::Alternate => answers.windows(2).all(|pair| pair[0] != pair[1]),
            Self::Proportion => (count_of(0), count_of(1)) == (2, 6),
            Self::Spread => count_of(0) == count_of(1),
            Self::Same => answers.windows(2).all(|pair| pair[0] == pair[1]),
            Self::Highest => count_of(1) == answers.len(),
            Self::Overflow => answers.starts_with(&[1, 1, 1]) && answers.last() == Some(&0),
        }
    }
}

fn test_all_schedulers(variant: ForwardingVariant) {
    test_schedulers(variant, |_| true);
}

/// Tests one forwarding variant with each of the kernel's schedulers that passes `filter`.
fn test_schedulers(variant: ForwardingVariant, filter: fn(Scheduler) -> bool) {
    Lab::require_ipvs();
    let mut site = Site::new(variant);
    let mut available = site.available_schedulers();
    available.retain(|scheduler| filter(*scheduler));
    assert!(
        available.contains(&Scheduler::Rr),
        "the kernel has no scheduler at all: {available:?}"
    );
    let before = site.observe_all();
    let mut tested = Vec::new();
    for &scheduler in &available {
        let distribution = expected_distribution(scheduler);
        site.deploy_service(scheduler, distribution.weights());
        let (count, connections) = distribution.connection_pattern();
        let answers = site.connect_repeatedly(count, connections).unwrap_or_else(|error| {
            let counters = site.packet_counters();
            panic!("{} with {}: {error}\n{counters}", variant.name(), scheduler.name());
        });
        assert!(
            distribution.matches_answers(&answers),
            "{} with {}: {distribution:?} is promised, the servers that answered are {answers:?}",
            variant.name(),
            scheduler.name()
        );
        lvsmesh_tests::timing::log_line(&format!(
            "combination {} {}: ok",
            variant.name(),
            scheduler.name()
        ));
        tested.push(scheduler);
    }
    site.probe_through_the_vip();
    assert_eq!(tested, available, "{}: every scheduler had its turn", variant.name());
    site.tear_down();
    assert_eq!(site.observe_all(), before, "{}: the machines are as they were", variant.name());
}

/// Defines two tests for each forwarding variant, one for each attach mode, and a list of the variants for comparison
/// with the model. The attach mode does not affect scheduling, so only one mode runs all schedulers.
macro_rules! forwarding_tests {
    ($($test:ident: $mode:ident $vip:ident over $real:ident;)*) => {
        $(#[test]
        fn $test() {
            test_all_schedulers(ForwardingVariant::new(stringify!($mode), IpVersion::$vip, IpVersion::$real));
        })*

        /// With `attach: responder`: every director has the VIPs on `lo`, and the holder's agent answers ARP for them.
        mod answered {
            use super::{ForwardingVariant, IpVersion, Scheduler, test_schedulers};

            $(#[test]
            fn $test() {
                let variant = ForwardingVariant::new(stringify!($mode), IpVersion::$vip, IpVersion::$real);
                test_schedulers(variant.with_responder(), |scheduler| scheduler == Scheduler::Rr);
            })*
        }

        const VARIANTS: &[(&str, IpVersion, IpVersion)] =
            &[$((stringify!($mode), IpVersion::$vip, IpVersion::$real)),*];
    };
}

forwarding_tests! {
    dr_v4: dr V4 over V4;
    dr_v6: dr V6 over V6;
    nat_v4: nat V4 over V4;
    nat_v6: nat V6 over V6;
    ipip_v4: ipip V4 over V4;
    ipip_v6: ipip V6 over V6;
    ipip_v6_in_v4: ipip V6 over V4;
    ipip_v4_in_v6: ipip V4 over V6;
    gue_v4: gue V4 over V4;
    gue_v6: gue V6 over V6;
    gue_v6_in_v4: gue V6 over V4;
    gue_v4_in_v6: gue V4 over V6;
    gre_v4: gre V4 over V4;
    gre_v6: gre V6 over V6;
    gre_v6_in_v4: gre V6 over V4;
    gre_v4_in_v6: gre V4 over V6;
}

/// The test leaves a connection idle, because Linux ignores an ICMPv6 redirect that arrives while the application is in
/// a system call on the socket.
#[test]
fn ipv6_redirects_do_not_make_nat_replies_bypass_the_director() {
    Lab::require_ipvs();
    let mut site = Site::new(ForwardingVariant::new("nat", IpVersion::V6, IpVersion::V6));
    let before = site.observe_all();
    site.deploy_service(Scheduler::Rr, [1, 1]);
    site.idle_until_keepalive().expect("the first connection is answered");
    assert!(site.packet_counters().contains("Icmp6InRedirects"), "a real server got a redirect");
    let answers = site
        .connect_repeatedly(2, Connections::Close)
        .expect("later connections are answered, too");
    assert!(Distribution::Alternate.matches_answers(&answers), "{answers:?}");
    site.tear_down();
    assert_eq!(site.observe_all(), before, "the machines are as they were");
}

/// The tested variants cover everything that a document can configure: each mode and encapsulation with each IP
/// version, and mixed IP versions for tunnels, where the kernel allows them.
#[test]
fn every_forwarding_variant_is_tested() {
    let mut expected = BTreeSet::new();
    for mode in Forwarding::WORDS {
        let names: &[&str] = if mode == "tunnel" { &Encapsulation::WORDS } else { &[mode] };
        for &name in names {
            for vip_version in [IpVersion::V4, IpVersion::V6] {
                for real_version in [IpVersion::V4, IpVersion::V6] {
                    if vip_version == real_version || mode == "tunnel" {
                        expected.insert((name, vip_version, real_version));
                    }
                }
            }
        }
    }
    let tested: BTreeSet<_> = VARIANTS.iter().copied().collect();
    assert_eq!(tested, expected);
    assert_eq!(tested.len(), VARIANTS.len(), "each once");
    for (name, vip_version, real_version) in VARIANTS {
        // Each name maps to the matching forwarding method.
        match ForwardingVariant::new(name, *vip_version, *real_version).forwarding() {
            Forwarding::Dr => assert_eq!(*name, "dr"),
            Forwarding::Nat => assert_eq!(*name, "nat"),
            Forwarding::Tunnel(encapsulation) => assert_eq!(*name, encapsulation.name()),
        }
    }
}

/// Returns the tunnel checksum setting. UDP over IPv6 needs a checksum; IPv4 uses none, so that both settings are
/// tested.
const fn tunnel_checksum(outer_ipv6: bool) -> TunnelChecksum {
    if outer_ipv6 { TunnelChecksum::Csum } else { TunnelChecksum::None }
}

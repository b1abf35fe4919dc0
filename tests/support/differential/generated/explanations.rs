//! The differences that a report may name, each with the narrow condition under which its words apply.

use std::net::IpAddr;

use super::configuration::{Configuration, Instance, VirtualAddress};
use super::observation::{Difference, Subject};
use crate::ctl::CtlOutput;

const ON_LO: &str = "are on `lo` of every director";
const HOST_ADDRESS: &str = "IPv4 VIPs are /32 addresses";
const NO_IPV6_SOURCE: &str = "IPv6 VIPs are /128 addresses";
const NO_MASQUERADE: &str = "`masquerade` does not use";
const MEMBERS_AS_PEERS: &str = "unicast adverts also go to";
const OTHER_FAMILY: &str = "addresses of the other family get the virtual MAC";
const ADVERT_MAC: &str = "multicast ones from the virtual MAC";
const ONE_LINK: &str = "`arp_ignore`";

/// The words with which a report names a difference.
enum Explanation {
    Remark(&'static str),
    /// The note on a statement.
    Line(&'static str),
    /// Clients can notice it, so it must also fail the import.
    Failure(String),
}

/// Whether the report of `import` names `difference`.
pub(super) fn is_named(
    difference: &Difference,
    configuration: &Configuration,
    import: &CtlOutput,
) -> bool {
    let has_line = |start: &str, words: &str| {
        import.err.lines().any(|line| line.starts_with(start) && line.contains(words))
    };
    let is_in_report = |explanation: Explanation| match explanation {
        Explanation::Remark(words) => has_line("note: ", words),
        Explanation::Line(words) => import.err.contains(words),
        Explanation::Failure(words) => {
            import.code == 3 && has_line("note: behaves differently", &words)
        }
    };
    let explanations = [explain(difference, configuration), explain_tie(difference, configuration)];
    explanations.into_iter().flatten().any(is_in_report)
}

fn uses_responder((instance, vip): (&Instance, &VirtualAddress)) -> bool {
    instance.has_virtual_mac && vip.link == instance.link
}

/// Whether an IPv4 VIP may lack its prefix, because the machine or an earlier VIP has an address in its subnet.
fn shares_subnet((instance, vip): (&Instance, &VirtualAddress)) -> bool {
    let mut earlier = instance.addresses.iter().take_while(|it| it.address != vip.address);
    vip.is_in_own_subnet() || earlier.any(|it| (it.subnet, it.prefix) == (vip.subnet, vip.prefix))
}

fn explain(difference: &Difference, configuration: &Configuration) -> Option<Explanation> {
    let Difference { subject, keepalived, lvsmesh, .. } = difference;
    match *subject {
        Subject::Address(address) => {
            let vip = configuration.find_vip(address)?;
            if uses_responder(vip) {
                return Some(Explanation::Remark(ON_LO));
            }
            let ((_, expected), found) = (keepalived.split_once(' ')?, lvsmesh.split_once(' ')?);
            match found {
                ("/128", place) if place == expected => Some(Explanation::Remark(NO_IPV6_SOURCE)),
                ("/32", place) if place == expected && shares_subnet(vip) => {
                    Some(Explanation::Remark(HOST_ADDRESS))
                }
                _ => None,
            }
        }
        Subject::Answer { vip: address, ref link } => {
            let (instance, vip) = configuration.find_vip(address)?;
            if vip.link.name != link {
                return (address.is_ipv4() && lvsmesh.is_empty())
                    .then_some(Explanation::Remark(ONE_LINK));
            }
            // keepalived's device for an IPv6 virtual MAC answers every ARP request on its link.
            let answers = keepalived.split("; ").filter(|mac| !mac.starts_with("00:00:5e:00:02"));
            if address.is_ipv4() && Vec::from_iter(answers).join("; ") == *lvsmesh {
                return Some(Explanation::Remark(ONE_LINK));
            }
            let is_other_family = instance.is_ipv6 != address.is_ipv6();
            (is_other_family
                && uses_responder((instance, vip))
                && !keepalived.is_empty()
                && !lvsmesh.is_empty())
            .then_some(Explanation::Remark(OTHER_FAMILY))
        }
        Subject::NextHop(destination) | Subject::Source(destination)
            if configuration.find_vip(destination).is_some_and(uses_responder) =>
        {
            Some(Explanation::Remark(ON_LO))
        }
        Subject::NextHop(_) => None,
        Subject::Source(destination) | Subject::Masquerade(destination) => {
            explain_source(destination, difference, configuration)
        }
        Subject::Advert { vrid, .. } | Subject::AdvertPath { vrid, .. } => {
            let instance = configuration.instances.iter().find(|it| it.number == vrid)?;
            let has_more_receivers = matches!(subject, Subject::AdvertPath { .. })
                && instance.is_unicast
                && !keepalived.is_empty()
                && lvsmesh.contains(keepalived);
            let path = keepalived.strip_suffix("the link's MAC");
            let has_other_mac = instance.settings.iter().any(|it| it == "vmac_xmit_base")
                && path.is_some_and(|path| lvsmesh.starts_with(&format!("{path}00:00:5e")));
            explain_adverts(instance)
                .or_else(|| has_other_mac.then_some(Explanation::Line(ADVERT_MAC)))
                .or_else(|| has_more_receivers.then_some(Explanation::Remark(MEMBERS_AS_PEERS)))
        }
    }
}

fn explain_tie(difference: &Difference, configuration: &Configuration) -> Option<Explanation> {
    let Subject::NextHop(destination) = difference.subject else { return None };
    configuration.lookups.get(&destination)?.tie.clone().map(Explanation::Failure)
}

fn explain_source(
    destination: IpAddr,
    difference: &Difference,
    configuration: &Configuration,
) -> Option<Explanation> {
    if destination.is_ipv4() && difference.lvsmesh == destination.to_string() {
        let vip = configuration.find_vip(destination)?;
        return shares_subnet(vip).then_some(Explanation::Remark(HOST_ADDRESS));
    }
    let expected = configuration.find_vip(difference.keepalived.parse().ok()?)?;
    if destination.is_ipv6() {
        Some(Explanation::Remark(NO_IPV6_SOURCE))
    } else {
        uses_responder(expected).then_some(Explanation::Remark(NO_MASQUERADE))
    }
}

fn explain_adverts(instance: &Instance) -> Option<Explanation> {
    let has_only_excluded =
        |link| instance.addresses.iter().all(|it| it.link != link || it.is_excluded);
    let cause = if instance.addresses.iter().any(|it| has_only_excluded(it.link)) {
        "keepalived's adverts list no address"
    } else if instance.has_virtual_mac
        && instance.addresses.iter().any(|it| it.link != instance.link)
    {
        "keepalived advertises its VIPs for"
    } else {
        return None;
    };
    Some(Explanation::Failure(format!(" {}: {cause}", instance.name())))
}

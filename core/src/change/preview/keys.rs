//! The worst that clients can notice when a key of the document changes.
//!
//! For a key that is classified as a gap or an outage, the preview works out whether a given change has that effect.
//! For an unpredictable key, it reports the change with the reason that is given here.

use super::Impact;

/// Keys with the same classification. Each entry has the name of a map, and its keys separated by spaces.
struct Class {
    impact: Impact,
    /// Why the effect is unpredictable.
    reason: &'static str,
    keys: &'static [(&'static str, &'static str)],
}

const fn predictable(impact: Impact, keys: &'static [(&'static str, &'static str)]) -> Class {
    Class { impact, reason: "", keys }
}

const fn unpredictable(
    reason: &'static str,
    keys: &'static [(&'static str, &'static str)],
) -> Class {
    Class { impact: Impact::Unpredictable, reason, keys }
}

#[rustfmt::skip]
const CLASSES: &[Class] = &[
    predictable(Impact::Outage, &[
        ("Document",   "vips pools services"),
        ("Vip",        "addresses excluded interface directors"),
        ("Pool",       "real_servers min_healthy sorry quorum hysteresis"),
        ("RealServer", "address port weight"),
        ("Service",    "vip addresses port protocol ports pool scheduler"),
    ]),
    predictable(Impact::Gap, &[
        ("Fleet",        "failback"),
        ("Vip",          "name attach preference labels failover_set"),
        ("AddressLabel", "address label"),
        ("Vrrp",         "vrid virtual_mac coexist interface"),
    ]),
    unpredictable("the effect depends on the directors' other routes and on the network", &[
        ("Vip",      "routes rules keep_prefix"),
        ("VipRoute", "to via interface source metric table blackhole onlink"),
        ("VipRule",  "priority from to fwmark interface table"),
    ]),
    unpredictable("a director gives the group up if it no longer passes this test of its network", &[
        ("Vip", "arbiters unnumbered"),
    ]),
    unpredictable("a VRRP router outside the fleet, if there is one, may become master", &[
        ("Vrrp", "version advert_interval priority auth checksum peers unicast_peers sources"),
        ("Auth", "pass"),
    ]),
    unpredictable("the routers decide where connections go", &[
        ("Routed", "directors unserved"),
    ]),
    unpredictable("the effect depends on the program that serves the group now", &[
        ("Vip", "trial"),
    ]),
    unpredictable("the real servers may not accept the packets, or reply on another path", &[
        ("Service",    "forwarding tunnel gateway source_nat"),
        ("RealServer", "forwarding tunnel"),
        ("Tunnel",     "kind port checksum"),
    ]),
    unpredictable("the effect depends on the directors' firewall rules", &[
        ("Service", "fwmark"),
        ("Ipvs",    "notrack"),
    ]),
    unpredictable("other traffic may be routed through the directors", &[
        ("Ipvs", "ip_forward"),
    ]),
    unpredictable("clients may be sent to another real server than before", &[
        ("Service", "one_packet persistence persistence_netmask persistence_prefix persistence_engine"),
    ]),
    unpredictable("the effect depends on the clients' traffic", &[
        ("RealServer",   "upper_threshold lower_threshold"),
        ("IpvsTimeouts", "tcp tcp_fin udp"),
        ("IpvsSysctls",  "profile values"),
        ("IpvsSysctl",   "name value"),
    ]),
    unpredictable("the health checks decide which real servers get traffic", &[
        ("Pool",   "check"),
        ("Check",  "kind port only through by source fwmark timeout retries host verify path method http2 headers"),
        ("Check",  "status body digest command dynamic file name record helo payload reply service"),
        ("Header", "name value value_file"),
    ]),
    unpredictable("the discovery source decides which real servers the pool has", &[
        ("Pool",             "discovery"),
        ("Discovery",        "file dns http consul etcd push kubernetes nacos"),
        ("FileSource",       "path"),
        ("DnsSource",        "name record port weight servers"),
        ("HttpSource",       "url token_file verify ca_file cert_file key_file"),
        ("ConsulSource",     "service url datacenter tags token_file verify ca_file cert_file key_file"),
        ("KubernetesSource", "service namespace port url token_file ca_file verify cert_file key_file"),
        ("NacosSource",      "service url group namespace clusters user password_file verify"),
        ("NacosSource",      "ca_file cert_file key_file"),
    ]),
    unpredictable("real servers or clients are found through this registry", &[
        ("Fleet",       "publish"),
        ("Publication", "consul dns etcd services"),
        ("ConsulAgent", "url tags token_file verify ca_file cert_file key_file"),
        ("DnsZone",     "zone server key_file"),
        ("EtcdSource",  "prefix endpoints user password_file verify ca_file cert_file key_file"),
    ]),
    predictable(Impact::Harmless, &[
        ("Document",      "fleet"),
        ("Fleet",         "name no_quorum ipvs failback_delay notifications"),
        ("Ipvs",          "timeouts sync sysctls connections"),
        ("IpvsSync",      "interface id group port ttl maxlen"),
        ("Notifications", "mail webhooks"),
        ("Mail",          "to from server tls verify user password_file helo timeout"),
        ("Webhook",       "url token_file verify url_file format ca_file cert_file key_file"),
        ("Publication",   "ttl"),
        ("Vip",           "garp vrrp routed probe"),
        ("Garp",          "repeat refresh interval"),
        ("Routed",        "warm_up"),
        ("Pool",          "name on_failure new_servers slow_start suspect"),
        ("Check",         "interval delay_before_retry rise"),
        ("Discovery",     "hold_back drain"),
        ("FileSource",    "interval"),
        ("DnsSource",     "interval"),
        ("HttpSource",    "interval"),
        ("NacosSource",   "interval"),
        ("Service",       "name flags probe passive_check"),
    ]),
];

fn class_of(map: &str, key: &str) -> Option<&'static Class> {
    let is_listed =
        |(name, keys): &(&str, &str)| *name == map && keys.split(' ').any(|it| it == key);
    CLASSES.iter().find(|class| class.keys.iter().any(is_listed))
}

/// Returns the worst that clients can notice when `key` of the map named `map` changes, or `None` if there is no such
/// key.
#[must_use]
pub fn key_impact(map: &str, key: &str) -> Option<Impact> {
    class_of(map, key).map(|class| class.impact)
}

/// Returns why the effect of a change to the key is unpredictable, if it is.
pub(super) fn unpredictable_reason(map: &str, key: &str) -> Option<&'static str> {
    class_of(map, key).filter(|it| it.impact == Impact::Unpredictable).map(|it| it.reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::objects;

    #[test]
    fn every_key_of_the_document_is_classified_once() {
        let mut classified: Vec<String> = Vec::new();
        for (map, keys) in CLASSES.iter().flat_map(|class| class.keys) {
            classified.extend(keys.split(' ').map(|key| format!("{map}.{key}")));
        }
        let declared =
            objects().flat_map(|map| map.names().map(|key| format!("{}.{key}", map.name)));
        for key in declared {
            let position = classified.iter().position(|it| *it == key);
            classified.swap_remove(position.unwrap_or_else(|| panic!("{key} is not classified")));
        }
        assert_eq!(classified, [""; 0], "these are listed twice, or do not exist");
    }
}

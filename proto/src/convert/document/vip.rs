//! Conversions for VIP groups, including `garp` and `vrrp`.

use std::time::Duration;

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{
    Attach, Auth, Checksum, Coexist, Garp, Peers, Routed, Unserved, Vip, VipRoute, VipRule, Vrrp,
    text,
};

use super::field_values::{
    duration_if_non_zero, enum_keyword, list_value, map_value, number_if_non_zero,
    string_if_non_empty, string_list, to_millis,
};
use crate::v1;

pub(super) fn to_value(wire: &v1::Vip) -> Value {
    map_value([
        ("name", string_if_non_empty(&wire.name)),
        ("addresses", Some(string_list(&wire.addresses))),
        ("excluded", (!wire.excluded.is_empty()).then(|| string_list(&wire.excluded))),
        ("interface", string_if_non_empty(&wire.interface)),
        ("attach", enum_keyword(wire.attach, "ATTACH_", v1::Attach::as_str_name)),
        ("preference", (!wire.preference.is_empty()).then(|| string_list(&wire.preference))),
        ("garp", wire.garp.as_ref().map(garp_value)),
        ("vrrp", wire.vrrp.as_ref().map(vrrp_value)),
        ("arbiters", (!wire.arbiters.is_empty()).then(|| string_list(&wire.arbiters))),
        ("unnumbered", wire.unnumbered.then_some(Value::Bool(true))),
        ("routes", (!wire.routes.is_empty()).then(|| list_value(&wire.routes, route_value))),
        ("rules", (!wire.rules.is_empty()).then(|| list_value(&wire.rules, rule_value))),
        ("routed", wire.routed.as_ref().map(routed_value)),
        ("probe", wire.probe.map(Value::Bool)),
        ("labels", (!wire.labels.is_empty()).then(|| list_value(&wire.labels, label_value))),
        ("failover_set", string_if_non_empty(&wire.failover_set)),
        ("directors", (!wire.directors.is_empty()).then(|| string_list(&wire.directors))),
    ])
}

fn label_value(wire: &v1::AddressLabel) -> Value {
    map_value([
        ("address", string_if_non_empty(&wire.address)),
        ("label", string_if_non_empty(&wire.label)),
    ])
}

fn routed_value(wire: &v1::Routed) -> Value {
    map_value([
        ("directors", Some(string_list(&wire.directors))),
        ("unserved", enum_keyword(wire.unserved, "UNSERVED_", v1::Unserved::as_str_name)),
        (
            "warm_up",
            wire.warm_up_ms.map(|millis| text::duration(Duration::from_millis(millis)).into()),
        ),
    ])
}

impl From<&Routed> for v1::Routed {
    fn from(routed: &Routed) -> Self {
        let unserved = match routed.unserved {
            Unserved::Announce => v1::Unserved::Announce,
            Unserved::Withdraw => v1::Unserved::Withdraw,
        };
        Self {
            directors: routed.directors.clone(),
            unserved: unserved.into(),
            warm_up_ms: routed.warm_up.map(to_millis),
        }
    }
}

fn route_value(wire: &v1::VipRoute) -> Value {
    map_value([
        ("to", string_if_non_empty(&wire.to)),
        ("via", string_if_non_empty(&wire.via)),
        ("interface", string_if_non_empty(&wire.interface)),
        ("source", string_if_non_empty(&wire.source)),
        ("metric", number_if_non_zero(wire.metric)),
        ("table", number_if_non_zero(wire.table)),
        ("blackhole", wire.blackhole.then_some(Value::Bool(true))),
    ])
}

fn rule_value(wire: &v1::VipRule) -> Value {
    map_value([
        ("priority", number_if_non_zero(wire.priority)),
        ("from", string_if_non_empty(&wire.from)),
        ("to", string_if_non_empty(&wire.to)),
        ("fwmark", number_if_non_zero(wire.fwmark)),
        ("interface", string_if_non_empty(&wire.interface)),
        ("table", number_if_non_zero(wire.table)),
    ])
}

fn to_string_or_empty(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

impl From<&VipRoute> for v1::VipRoute {
    fn from(route: &VipRoute) -> Self {
        Self {
            to: route.to.to_string(),
            via: to_string_or_empty(route.via),
            interface: to_string_or_empty(route.interface.as_ref()),
            source: to_string_or_empty(route.source),
            metric: route.metric,
            table: route.table,
            blackhole: route.blackhole,
        }
    }
}

impl From<&VipRule> for v1::VipRule {
    fn from(rule: &VipRule) -> Self {
        Self {
            priority: rule.priority,
            from: rule.from.to_string(),
            to: to_string_or_empty(rule.to),
            fwmark: rule.fwmark.unwrap_or_default(),
            interface: to_string_or_empty(rule.interface.as_ref()),
            table: rule.table,
        }
    }
}

fn garp_value(wire: &v1::Garp) -> Value {
    let refresh = |millis| text::duration(Duration::from_millis(millis)).into();
    map_value([
        ("repeat", number_if_non_zero(wire.repeat)),
        ("refresh", wire.refresh_ms.map(refresh)),
        ("interval", duration_if_non_zero(wire.interval_ms)),
    ])
}

fn vrrp_value(wire: &v1::Vrrp) -> Value {
    let auth = |auth: &v1::Auth| map_value([("pass", Some(auth.pass.as_str().into()))]);
    map_value([
        ("vrid", number_if_non_zero(wire.vrid)),
        ("version", number_if_non_zero(wire.version)),
        ("advert_interval", duration_if_non_zero(wire.advert_interval_ms)),
        ("priority", number_if_non_zero(wire.priority)),
        ("auth", wire.auth.as_ref().map(auth)),
        ("checksum", enum_keyword(wire.checksum, "CHECKSUM_", v1::Checksum::as_str_name)),
        ("coexist", enum_keyword(wire.coexist, "COEXIST_", v1::Coexist::as_str_name)),
        ("peers", enum_keyword(wire.peers, "PEERS_", v1::Peers::as_str_name)),
        (
            "unicast_peers",
            (!wire.unicast_peers.is_empty()).then(|| string_list(&wire.unicast_peers)),
        ),
        ("virtual_mac", wire.virtual_mac.then_some(Value::Bool(true))),
        ("sources", (!wire.sources.is_empty()).then(|| string_list(&wire.sources))),
    ])
}

impl From<&Vip> for v1::Vip {
    fn from(vip: &Vip) -> Self {
        let attach = match vip.attach {
            Attach::Address => v1::Attach::Address,
            Attach::Responder => v1::Attach::Responder,
            Attach::Routed => v1::Attach::Routed,
        };
        Self {
            name: vip.name.clone(),
            addresses: vip.advertised().iter().map(|it| vip.format_address(*it)).collect(),
            excluded: vip.addresses[vip.advertised().len()..]
                .iter()
                .map(|it| vip.format_address(*it))
                .collect(),
            interface: vip.interface.clone(),
            attach: attach.into(),
            preference: vip.preference.clone(),
            failover_set: vip.failover_set.as_str().to_owned(),
            directors: vip.directors.clone(),
            garp: (vip.garp != Garp::default()).then(|| v1::Garp {
                repeat: vip.garp.repeat.into(),
                refresh_ms: Some(to_millis(vip.garp.refresh)),
                interval_ms: to_millis(vip.garp.interval),
            }),
            vrrp: (!vip.is_routed()).then(|| (&vip.vrrp).into()),
            routed: vip.is_routed().then(|| (&vip.routed).into()),
            arbiters: vip.arbiters.iter().map(ToString::to_string).collect(),
            unnumbered: vip.unnumbered,
            probe: (!vip.probe).then_some(false),
            routes: vip.routes.iter().map(Into::into).collect(),
            rules: vip.rules.iter().map(Into::into).collect(),
            labels: vip
                .labels
                .iter()
                .map(|(address, label)| v1::AddressLabel {
                    address: address.to_string(),
                    label: label.clone(),
                })
                .collect(),
        }
    }
}

impl From<&Vrrp> for v1::Vrrp {
    fn from(vrrp: &Vrrp) -> Self {
        let checksum = match vrrp.checksum {
            Checksum::Pseudo => v1::Checksum::Pseudo,
            Checksum::Plain => v1::Checksum::Plain,
        };
        let coexist = match vrrp.coexist {
            Coexist::Yield => v1::Coexist::Yield,
            Coexist::Contest => v1::Coexist::Contest,
        };
        let peers = match vrrp.peers {
            Peers::Multicast => v1::Peers::Multicast,
            Peers::Unicast(_) => v1::Peers::Unicast,
        };
        Self {
            vrid: vrrp.vrid.into(),
            version: vrrp.version.number().into(),
            advert_interval_ms: to_millis(vrrp.advert_interval),
            priority: vrrp.priority.into(),
            auth: vrrp.auth.as_ref().map(|Auth::Pass(pass)| v1::Auth { pass: pass.clone() }),
            checksum: checksum.into(),
            coexist: coexist.into(),
            peers: peers.into(),
            virtual_mac: vrrp.virtual_mac,
            sources: vrrp.sources.iter().map(ToString::to_string).collect(),
            unicast_peers: vrrp.peers.listed().iter().map(ToString::to_string).collect(),
        }
    }
}

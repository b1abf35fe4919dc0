//! Conversions for VIP groups, including `garp` and `vrrp`.

use lvsmesh_core::model::{
    Attach, Auth, Checksum, Coexist, Garp, Peers, Routed, Unserved, Vip, VipRoute, VipRule, Vrrp,
};

use super::field_values::to_millis;
use crate::v1;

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

fn to_string_or_empty(value: Option<impl ToString>) -> String {
    value.map_or_default(|value| value.to_string())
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
            onlink: route.onlink,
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

impl From<&Vip> for v1::Vip {
    fn from(vip: &Vip) -> Self {
        let attach = match vip.attach {
            Attach::Address => v1::Attach::Address,
            Attach::Responder => v1::Attach::Responder,
            Attach::Routed => v1::Attach::Routed,
        };
        let (advertised, excluded) = vip.addresses.split_at(vip.advertised().len());
        let labels = vip.labels.iter().map(|(address, label)| v1::AddressLabel {
            address: address.to_string(),
            label: label.clone(),
        });
        Self {
            name: vip.name.clone(),
            addresses: advertised.iter().map(|it| vip.format_address(*it)).collect(),
            excluded: excluded.iter().map(|it| vip.format_address(*it)).collect(),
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
            trial: vip.trial,
            keep_prefix: vip.keep_prefix,
            probe: (!vip.probe).then_some(false),
            routes: vip.routes.iter().map(Into::into).collect(),
            rules: vip.rules.iter().map(Into::into).collect(),
            labels: labels.collect(),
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
            interface: to_string_or_empty(vrrp.interface.as_ref()),
            sources: vrrp.sources.iter().map(ToString::to_string).collect(),
            unicast_peers: vrrp.peers.listed().iter().map(ToString::to_string).collect(),
        }
    }
}

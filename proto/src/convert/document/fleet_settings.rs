//! Conversions for `fleet`, including `fleet.ipvs`.

use std::time::Duration;

use lvsmesh_core::model::{
    Connections, Failback, Fleet, IpForward, Ipvs, NoQuorum, Notifications, Sync, SysctlProfile,
    Sysctls, Timeouts,
};

use super::field_values::to_millis;
use crate::v1;

impl From<&Fleet> for v1::Fleet {
    fn from(fleet: &Fleet) -> Self {
        let no_quorum = match fleet.no_quorum {
            NoQuorum::Strict => v1::NoQuorum::Strict,
            NoQuorum::Sticky => v1::NoQuorum::Sticky,
            NoQuorum::VrrpFallback => v1::NoQuorum::VrrpFallback,
            NoQuorum::Auto => v1::NoQuorum::Auto,
            NoQuorum::Adaptive => v1::NoQuorum::Adaptive,
        };
        let failback = match fleet.failback {
            Failback::Never => v1::Failback::Never,
            Failback::Delayed(_) => v1::Failback::Delayed,
            Failback::Immediate => v1::Failback::Immediate,
        };
        Self {
            name: fleet.name.clone(),
            no_quorum: no_quorum.into(),
            failback: failback.into(),
            ipvs: (fleet.ipvs != Ipvs::default()).then(|| (&fleet.ipvs).into()),
            failback_delay_ms: fleet.failback.delay().map_or(0, to_millis),
            notifications: (fleet.notifications != Notifications::default())
                .then(|| (&fleet.notifications).into()),
            publish: fleet.publish.iter().map(Into::into).collect(),
        }
    }
}

impl From<&Ipvs> for v1::Ipvs {
    fn from(ipvs: &Ipvs) -> Self {
        let Ipvs { timeouts, sync: daemon, sysctls, connections, notrack, ip_forward } = ipvs;
        let duration = |duration: Option<Duration>| duration.map_or(0, to_millis);
        let sync = |sync: &Sync| v1::IpvsSync {
            interface: sync.interface.clone(),
            id: sync.id.into(),
            group: sync.group.to_string(),
            port: sync.port.into(),
            ttl: sync.ttl.into(),
            maxlen: sync.maxlen.map_or(0, u32::from),
        };
        let value =
            |(name, value): (&&str, &i64)| v1::IpvsSysctl { name: (*name).into(), value: *value };
        let profile = match sysctls.profile {
            SysctlProfile::Kernel => v1::SysctlProfile::Kernel,
            SysctlProfile::Recommended => v1::SysctlProfile::Recommended,
            SysctlProfile::Unset => v1::SysctlProfile::Unspecified,
        };
        let connections = match connections {
            Connections::Drop => v1::Connections::Drop,
            Connections::Keep => v1::Connections::Keep,
            Connections::Auto => v1::Connections::Auto,
        };
        let ip_forward = match ip_forward {
            None => v1::IpForward::Unspecified,
            Some(IpForward::Replies) => v1::IpForward::Replies,
            Some(IpForward::All) => v1::IpForward::All,
        };
        Self {
            timeouts: (*timeouts != Timeouts::default()).then(|| v1::IpvsTimeouts {
                tcp_ms: duration(timeouts.tcp),
                tcp_fin_ms: duration(timeouts.tcp_fin),
                udp_ms: duration(timeouts.udp),
            }),
            sync: daemon.as_ref().map(sync),
            sysctls: (*sysctls != Sysctls::default()).then(|| v1::IpvsSysctls {
                profile: profile.into(),
                values: sysctls.values.iter().map(value).collect(),
            }),
            connections: connections.into(),
            notrack: *notrack,
            ip_forward: ip_forward.into(),
        }
    }
}

//! `fleet.ipvs`: what concerns IPVS on every director.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::grammar::limits::PORT;
use super::grammar::{
    At, Difference, Faults, Findings, Map, Object, Value, Words, address, integer, interface,
    object, outside, string, suggest, values, whole,
};
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind};
use crate::model::ipvs::{SETTINGS, setting_named};
use crate::model::{Connections, Ipvs, Sync, SysctlProfile, Sysctls, Timeouts, text};

#[rustfmt::skip]
pub(crate) const IPVS: Object = Object { name: "Ipvs", planned: &[], keys: &[
    Key::new("timeouts", Kind::Map(&TIMEOUTS), "Connection timeouts, in whole seconds"),
    Key::new("sync", Kind::Map(&SYNC), "Connection synchronization from the holder to the standbys"),
    Key::new("sysctls", Kind::Map(&SYSCTLS), "Settings in `net.ipv4.vs`"),
    Key::new("connections", Kind::Word(&CONNECTIONS), "Whether established connections survive a failover").default("`drop`"),
] };

settings! {
    TIMEOUTS = "IpvsTimeouts", TIMEOUT_SETTINGS: Timeouts {}
    Key::new("tcp", Kind::Duration(&IPVS_TIMEOUT), "Idle TCP connections").default("the kernel's, 900s") => tcp;
    Key::new("tcp_fin", Kind::Duration(&IPVS_TIMEOUT), "Timeout of TCP connections after a FIN")
        .default("the kernel's, 120s") => tcp_fin;
    Key::new("udp", Kind::Duration(&IPVS_TIMEOUT), "UDP flows").default("the kernel's, 300s") => udp;
}

settings! {
    SYNC = "IpvsSync", SYNC_SETTINGS: Sync { group = Sync::GROUP }
    Key::new("interface", Kind::Text("1 to 15 bytes"), "Interface of the sync daemon").required() => interface;
    Key::new("id", Kind::Number(&SYNC_ID),
        "Sync ID, which separates fleets on the same network segment. A receiver with ID 0 accepts any sender")
        .default("`0`") => id;
    Key::new("group", Kind::Text("multicast address"), "Destination address").default("`224.0.0.81`");
    Key::new("port", Kind::Number(&PORT), "UDP port").default("`8848`") => port;
    Key::new("ttl", Kind::Number(&SYNC_TTL), "Multicast TTL").default("`1`") => ttl;
    Key::new("maxlen", Kind::Number(&SYNC_MAXLEN), "Maximum message size in bytes").default("as the MTU allows")
        => maxlen;
}

/// `fleet.ipvs.sysctls`.
#[rustfmt::skip]
pub(crate) const SYSCTLS: Object = Object { name: "IpvsSysctls", planned: &[], keys: &[
    Key::new("profile", Kind::Word(&PROFILE), "Preset of IPVS sysctls. `recommended` sets `backup_only`, `expire_nodest_conn`, `expire_quiescent_template` and `ignore_tunneled` to 1").default("`kernel`"),
    Key::new("values", Kind::List(&Kind::Map(&SYSCTL)), "Sysctls that override the profile"),
] };

/// One of `fleet.ipvs.sysctls.values`.
#[rustfmt::skip]
pub(crate) const SYSCTL: Object = Object { name: "IpvsSysctl", planned: &[], keys: &[
    Key::new("name", Kind::Text("IPVS sysctl"), "Name without `net.ipv4.vs.`").required(),
    Key::new("value", Kind::Integer, "Its value").required(),
] };

pub(crate) const CONNECTIONS: Words<Connections> = Words {
    noun: "connection policy",
    all: &Connections::ALL,
    name: Connections::name,
    planned: &[],
};

pub(crate) const PROFILE: Words<SysctlProfile> = Words {
    noun: "sysctl profile",
    all: &SysctlProfile::ALL,
    name: SysctlProfile::name,
    planned: &[],
};

/// IPVS timeouts, in whole seconds; ipvsadm's limit.
pub const IPVS_TIMEOUT: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(31 * 24 * 3600);

/// Ids of synchronisation daemons.
pub const SYNC_ID: RangeInclusive<u64> = 0..=255;

/// Hops of synchronisation messages.
pub const SYNC_TTL: RangeInclusive<u64> = 1..=255;

/// Bytes of a synchronisation message: an UDP datagram over IPv4 holds no more.
pub const SYNC_MAXLEN: RangeInclusive<u64> = 1..=65_507;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Ipvs {
    let mut map = Map::open(at, &IPVS, faults);
    Ipvs {
        timeouts: map.optional("timeouts", timeouts).unwrap_or_default(),
        sync: map.optional("sync", sync),
        sysctls: map.optional("sysctls", sysctls).unwrap_or_default(),
        connections: map.word("connections", &CONNECTIONS).unwrap_or_default(),
    }
}

fn timeouts(at: At<'_>, faults: &mut Faults) -> Timeouts {
    let mut map = Map::open(at, &TIMEOUTS, faults);
    TIMEOUT_SETTINGS.read(&mut map)
}

fn sync(at: At<'_>, faults: &mut Faults) -> Sync {
    let mut map = Map::open(at, &SYNC, faults);
    let bound = SYNC_SETTINGS.read(&mut map);
    Sync { group: map.optional("group", address).unwrap_or(Sync::GROUP), ..bound }
}

fn sysctls(at: At<'_>, faults: &mut Faults) -> Sysctls {
    let mut map = Map::open(at, &SYSCTLS, faults);
    let profile = map.word("profile", &PROFILE).unwrap_or_default();
    let mut values = BTreeMap::new();
    for (path, value) in map.list("values", sysctl) {
        let Some((name, value)) = value else { continue };
        if values.insert(name, value).is_some() {
            map.refuse_at(&path, &format!("`{name}` is listed twice"), "remove one");
        }
    }
    Sysctls { profile, values }
}

fn sysctl(at: At<'_>, faults: &mut Faults) -> (String, Option<(&'static str, i64)>) {
    let path = at.path.clone();
    let mut map = Map::open(at, &SYSCTL, faults);
    let name = map.required("name", string).unwrap_or_default();
    let has_value = map.has("value");
    let value = map.required("value", integer).flatten();
    let Some(setting) = setting_named(&name) else {
        if !name.is_empty() {
            let names = SETTINGS.map(|setting| setting.name);
            map.refuse("name", &format!("unknown IPVS sysctl {name:?}"), &suggest(&name, &names));
        }
        return (path, None);
    };
    let Some(value) = value.filter(|_| has_value) else { return (path, None) };
    (path, Some((setting.name, value)))
}

pub(super) fn write(ipvs: &Ipvs) -> Value {
    let Ipvs { timeouts, sync: daemon, sysctls: set, connections } = ipvs;
    object(
        &IPVS,
        [
            (*timeouts != Timeouts::default()).then(|| TIMEOUT_SETTINGS.write(timeouts, [])),
            daemon.as_ref().map(write_sync),
            (*set != Sysctls::default()).then(|| write_sysctls(set)),
            Some(connections.name().into()),
        ],
    )
}

fn write_sync(sync: &Sync) -> Value {
    SYNC_SETTINGS.write(sync, [Some(sync.group.to_string().into())])
}

fn write_sysctls(sysctls: &Sysctls) -> Value {
    let set: Vec<_> = sysctls.values.iter().collect();
    let value = |(name, value): &(&&'static str, &i64)| {
        object(&SYSCTL, [Some((**name).into()), Some(Value::Integer((**value).into()))])
    };
    object(&SYSCTLS, [Some(sysctls.profile.name().into()), Some(values(&set, value))])
}

pub(super) fn rules(ipvs: &Ipvs, found: &mut Findings) {
    let timeouts = &ipvs.timeouts;
    for (key, span) in [("tcp", timeouts.tcp), ("tcp_fin", timeouts.tcp_fin), ("udp", timeouts.udp)]
    {
        let Some(span) = span else { continue };
        let path = format!("fleet.ipvs.timeouts.{key}");
        found.span(&path, span, &IPVS_TIMEOUT);
        if !whole(span, Duration::from_secs(1)) {
            let message = format!("{} is not in whole seconds", text::duration(span));
            found
                .add(path, message)
                .hint("round it: the kernel stores this timeout in whole seconds");
        }
    }
    if let Some(sync) = &ipvs.sync {
        let path = "fleet.ipvs.sync";
        interface(&format!("{path}.interface"), &sync.interface, found);
        SYNC_SETTINGS.validate(path, sync, found);
        if !sync.group.is_multicast() {
            found
                .add(format!("{path}.group"), format!("{} is not a multicast address", sync.group))
                .hint("the default is 224.0.0.81");
        }
    }
    let set = ipvs.sysctls.effective();
    let number = |name| set.get(name).copied();
    let own = setting_named("sync_period").map_or(0, |setting| setting.default);
    let period = number("sync_period").unwrap_or(own);
    if let Some(threshold) = number("sync_threshold")
        && period != 0
        && threshold >= period
    {
        found
            .add(
                "fleet.ipvs.sysctls.values".to_owned(),
                format!("sync_threshold {threshold} is not below sync_period, {period}"),
            )
            .hint("lower sync_threshold, or set sync_period to 0 to synchronize each connection only once");
    }
    for (name, value) in &ipvs.sysctls.values {
        let path = "fleet.ipvs.sysctls.values".to_owned();
        let Some(setting) = setting_named(name) else { continue };
        if !(setting.least..=setting.most).contains(value) {
            let outside = outside(value, setting.least, setting.most);
            found
                .add(path, format!("{name}: {outside}"))
                .hint(format!("{} is the kernel's default", setting.kernel_default_text()));
        } else if *name == "sync_ports" && !value.cast_unsigned().is_power_of_two() {
            found.add(path, format!("{name}: {value} is not a power of two"));
        }
    }
}

pub(super) fn differences(old: &Ipvs, new: &Ipvs, difference: &mut Difference) {
    TIMEOUT_SETTINGS.differences("ipvs.timeouts.", &old.timeouts, &new.timeouts, difference);
    let sync = |ipvs: &Ipvs| {
        let sync = ipvs.sync.as_ref();
        sync.map(|sync| {
            let maxlen = sync.maxlen.map(|maxlen| format!(" maxlen {maxlen}")).unwrap_or_default();
            format!(
                "{} id {} to {} port {} ttl {}{maxlen}",
                sync.interface, sync.id, sync.group, sync.port, sync.ttl
            )
        })
    };
    difference.field("ipvs.sync", sync(old).unwrap_or_default(), sync(new).unwrap_or_default());
    difference.field(
        "ipvs.sysctls.profile",
        old.sysctls.profile.name(),
        new.sysctls.profile.name(),
    );
    let names = old.sysctls.values.keys().chain(new.sysctls.values.keys()).collect::<BTreeSet<_>>();
    for name in names {
        let value =
            |ipvs: &Ipvs| ipvs.sysctls.values.get(name).map(i64::to_string).unwrap_or_default();
        difference.field(&format!("ipvs.sysctls.{name}"), value(old), value(new));
    }
    difference.field("ipvs.connections", old.connections.name(), new.connections.name());
}

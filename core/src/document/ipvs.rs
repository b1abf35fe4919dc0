//! `fleet.ipvs`: IPVS settings for all directors.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::grammar::limits::PORT;
use super::grammar::{
    At, Difference, Faults, Findings, Keywords, Map, Object, Value, address, integer, non_empty,
    out_of_range_message, spelling_hint, string, validate_interface_name, write_list, write_object,
};
use crate::document::grammar::scalars::enum_fields;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind, literal};
use crate::model::ipvs::setting_named;
use crate::model::{Connections, IpForward, Ipvs, Sync, SysctlProfile, Sysctls, Timeouts};

settings! {
    IPVS, SETTINGS: Ipvs { timeouts, sync, sysctls }
    Key::new("timeouts", Kind::Map(&TIMEOUTS), "Connection timeouts, in whole seconds");
    Key::new("sync", Kind::Map(&SYNC), "The kernel's multicast of connections, instead of the agents' copy");
    Key::new("sysctls", Kind::Map(&SYSCTLS), "Settings in `net.ipv4.vs`");
    Key::new("connections", Kind::Word(&Connections::KEYWORDS),
        "Whether established connections survive a failover").defaults_to(literal!("drop"))
        .in_files("`auto`; a stored `drop` stays below cluster version 12") => connections;
    Key::new("notrack", Kind::Boolean,
        "Lets FINs and resets pass a director's firewall that drops invalid packets, as ufw and firewalld do. Implied \
         by `source_nat`").defaults_to(literal!(false)) => notrack.omit_default();
    Key::new("ip_forward", Kind::Word(&IpForward::KEYWORDS),
        "Where directors with a NAT service turn on IP forwarding: on the interfaces towards the real servers, or on \
         all, as real servers need if they reach other networks through the directors")
        .default("as `replies`, or as `all` in a fleet that has had NAT since 0.9.0")
        => ip_forward.since(11);
}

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
        .defaults_to(literal!(0)).in_files("1 to 255, from the fleet's name") => id;
    Key::new("group", Kind::Text("multicast address"), "Destination address").defaults_to(literal!("224.0.0.81"));
    Key::new("port", Kind::Number(&PORT), "UDP port").defaults_to(literal!(8848)) => port;
    Key::new("ttl", Kind::Number(&SYNC_TTL), "Multicast TTL").defaults_to(literal!(1)) => ttl;
    Key::new("maxlen", Kind::Number(&SYNC_MAXLEN), "Maximum message size in bytes").default("as the MTU allows")
        => maxlen;
}

#[rustfmt::skip]
pub(crate) const SYSCTLS: Object = Object { name: "IpvsSysctls", planned: &[], keys: &[
    Key::new("profile", Kind::Word(&PROFILE), "Preset of IPVS sysctls. `kernel` keeps the kernel's values. `recommended` sets `backup_only`, `expire_nodest_conn`, `expire_quiescent_template` and `ignore_tunneled` to 1").default("only `expire_nodest_conn` is set"),
    Key::new("values", Kind::List(&Kind::Map(&SYSCTL)), "Sysctls that override the profile").up_to(100),
] };

/// An item of `fleet.ipvs.sysctls.values`.
#[rustfmt::skip]
pub(crate) const SYSCTL: Object = Object { name: "IpvsSysctl", planned: &[], keys: &[
    Key::new("name", Kind::Text("IPVS sysctl"), "Name without `net.ipv4.vs.`").required(),
    Key::new("value", Kind::Integer, "Its value").required(),
] };

pub(crate) const PROFILE: Keywords<SysctlProfile> =
    Keywords { noun: "sysctl profile", all: &SysctlProfile::ALL, name: SysctlProfile::name };

/// Valid IPVS timeouts, in whole seconds. The maximum is ipvsadm's.
pub const IPVS_TIMEOUT: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_hours(31 * 24);

/// Valid IDs of the IPVS sync daemon.
pub(super) const SYNC_ID: RangeInclusive<u64> = 0..=255;

/// Valid multicast TTLs of sync messages.
pub(super) const SYNC_TTL: RangeInclusive<u64> = 1..=255;

/// Valid sync message sizes in bytes, up to the maximum UDP payload over IPv4.
pub const SYNC_MAXLEN: RangeInclusive<u64> = 1..=65_507;

enum_fields!(Connections, IpForward);

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Ipvs {
    let mut map = Map::open(at, &IPVS, faults);
    let timeouts = map.optional("timeouts", |at, faults| TIMEOUT_SETTINGS.read_map(at, faults));
    Ipvs {
        timeouts: timeouts.unwrap_or_default(),
        sync: map.optional("sync", read_sync),
        sysctls: map.optional("sysctls", read_sysctls).unwrap_or_default(),
        ..SETTINGS.read(&mut map)
    }
}

fn read_sync(at: At<'_>, faults: &mut Faults) -> Sync {
    let mut map = Map::open(at, &SYNC, faults);
    let bound_fields = SYNC_SETTINGS.read(&mut map);
    Sync { group: map.optional("group", address).unwrap_or(Sync::GROUP), ..bound_fields }
}

fn read_sysctls(at: At<'_>, faults: &mut Faults) -> Sysctls {
    let mut map = Map::open(at, &SYSCTLS, faults);
    let profile = map.optional_keyword("profile", &PROFILE).unwrap_or_default();
    let mut values = BTreeMap::new();
    for (path, value) in map.list("values", read_sysctl) {
        let Some((name, value)) = value else { continue };
        if values.insert(name, value).is_some() {
            map.faults.hint(&path, format!("`{name}` is listed twice"), "remove one");
        }
    }
    Sysctls { profile, values }
}

fn read_sysctl(at: At<'_>, faults: &mut Faults) -> (String, Option<(&'static str, i64)>) {
    let path = at.path.clone();
    let mut map = Map::open(at, &SYSCTL, faults);
    let name = map.required("name", non_empty(string)).unwrap_or_default();
    let value = map.required("value", integer).flatten();
    let Some(setting) = setting_named(&name) else {
        if name == "est_cpulist" {
            map.reject_key(
                "name",
                "`est_cpulist` is not supported, because it lists the CPUs of one machine",
                "set `net.ipv4.vs.est_cpulist` in /etc/sysctl.d on each director",
            );
        } else if !name.is_empty() {
            let names: Vec<&str> =
                crate::model::ipvs::SETTINGS.iter().map(|setting| setting.name).collect();
            map.reject_key(
                "name",
                &format!("unknown IPVS sysctl {name:?}"),
                &spelling_hint(&name, &names),
            );
        }
        return (path, None);
    };
    (path, value.map(|value| (setting.name, value)))
}

pub(super) fn write(ipvs: &Ipvs) -> Value {
    let Ipvs { timeouts, sync, sysctls, .. } = ipvs;
    let timeouts = (*timeouts != Timeouts::default()).then(|| TIMEOUT_SETTINGS.write(timeouts, []));
    let sysctls = (*sysctls != Sysctls::default()).then(|| write_sysctls(sysctls));
    SETTINGS.write(ipvs, [timeouts, sync.as_ref().map(write_sync), sysctls])
}

fn write_sync(sync: &Sync) -> Value {
    SYNC_SETTINGS.write(sync, [Some(sync.group.to_string().into())])
}

fn write_sysctls(sysctls: &Sysctls) -> Value {
    let entries: Vec<_> = sysctls.values.iter().collect();
    let value = |(name, value): &(&&'static str, &i64)| {
        write_object(&SYSCTL, [Some((**name).into()), Some(Value::Integer((**value).into()))])
    };
    let profile = (sysctls.profile != SysctlProfile::Unset).then(|| sysctls.profile.name().into());
    write_object(&SYSCTLS, [profile, Some(write_list(&entries, value))])
}

pub(super) fn validate(ipvs: &Ipvs, findings: &mut Findings) {
    let timeouts = &ipvs.timeouts;
    for (key, timeout) in
        [("tcp", timeouts.tcp), ("tcp_fin", timeouts.tcp_fin), ("udp", timeouts.udp)]
    {
        let Some(timeout) = timeout else { continue };
        let path = format!("fleet.ipvs.timeouts.{key}");
        findings.validate_kernel_timeout(&path, timeout, &IPVS_TIMEOUT);
    }
    if let Some(sync) = &ipvs.sync {
        let path = "fleet.ipvs.sync";
        validate_interface_name(&format!("{path}.interface"), &sync.interface, findings);
        SYNC_SETTINGS.validate(path, sync, findings);
        if !sync.group.is_multicast() {
            findings
                .add(format!("{path}.group"), format!("{} is not a multicast address", sync.group))
                .hint("the default is 224.0.0.81");
        }
    }
    let effective = ipvs.sysctls.effective();
    let sysctl_value = |name| effective.get(name).copied();
    let default_period = setting_named("sync_period").map_or(0, |setting| setting.default);
    let period = sysctl_value("sync_period").unwrap_or(default_period);
    if let Some(threshold) = sysctl_value("sync_threshold")
        && period != 0
        && threshold >= period
    {
        let message = format!("sync_threshold {threshold} is not below sync_period, {period}");
        findings
            .add("fleet.ipvs.sysctls.values".to_owned(), message)
            .hint("lower sync_threshold, or set sync_period to 0 to synchronize each connection only once");
    }
    for (name, value) in &ipvs.sysctls.values {
        let path = "fleet.ipvs.sysctls.values".to_owned();
        let Some(setting) = setting_named(name) else { continue };
        if !(setting.least..=setting.most).contains(value) {
            let message = out_of_range_message(value, setting.least, setting.most);
            findings
                .add(path, format!("{name}: {message}"))
                .hint(format!("{} is the kernel's default", setting.kernel_default_text()));
        } else if *name == "sync_ports" && !value.cast_unsigned().is_power_of_two() {
            findings.add(path, format!("{name}: {value} is not a power of two"));
        }
    }
}

/// Refuses `backup_only` in a fleet in which `cause` makes every director run the backup sync daemon.
pub(super) fn reject_backup_only(ipvs: &Ipvs, cause: &str, findings: &mut Findings) {
    if ipvs.sync.is_some() && ipvs.sysctls.values.get("backup_only") == Some(&1) {
        let message = format!(
            "`backup_only` 1 would stop all forwarding: with {cause}, every director runs the backup sync daemon"
        );
        findings.add("fleet.ipvs.sysctls.values".to_owned(), message).hint("remove it");
    }
}

pub(super) fn diff(old: &Ipvs, new: &Ipvs, difference: &mut Difference) {
    TIMEOUT_SETTINGS.diff_bound_keys("ipvs.timeouts.", &old.timeouts, &new.timeouts, difference);
    let sync = |ipvs: &Ipvs| ipvs.sync.as_ref().map_or_default(describe_sync);
    difference.compare_by("ipvs.sync", old, new, sync);
    // The history is rebuilt from the log, and must keep the text of revisions in which an unset profile was `kernel`.
    let profiles = [old.sysctls.profile, new.sysctls.profile];
    let is_unset_kernel = profiles.contains(&SysctlProfile::Recommended)
        || (has_level_5_spelling(&old.sysctls) && has_level_5_spelling(&new.sysctls));
    let [old_profile, new_profile] = profiles.map(|profile| {
        if profile == SysctlProfile::Unset && is_unset_kernel {
            SysctlProfile::Kernel.name()
        } else {
            profile.name()
        }
    });
    difference.compare_field("ipvs.sysctls.profile", old_profile, new_profile);
    let names = old.sysctls.values.keys().chain(new.sysctls.values.keys()).collect::<BTreeSet<_>>();
    for name in names {
        let value = |ipvs: &Ipvs| ipvs.sysctls.values.get(name).map_or_default(i64::to_string);
        difference.compare_field(&format!("ipvs.sysctls.{name}"), value(old), value(new));
    }
    difference.compare_field("ipvs.connections", old.connections.name(), new.connections.name());
    SETTINGS.diff_keys("ipvs.", "notrack", (old, new), difference);
    SETTINGS.diff_appended_keys("ipvs.", (old, new), difference);
}

fn describe_sync(sync: &Sync) -> String {
    let Sync { interface, id, group, port, ttl, maxlen } = sync;
    let maxlen = maxlen.map_or_default(|maxlen| format!(" maxlen {maxlen}"));
    format!("{interface} id {id} to {group} port {port} ttl {ttl}{maxlen}")
}

/// Whether cluster versions below 6 could have stored `sysctls`. They store an unset profile as `kernel` if there are
/// `values`, and `kernel` as unset if there are none.
fn has_level_5_spelling(sysctls: &Sysctls) -> bool {
    match sysctls.profile {
        SysctlProfile::Recommended => true,
        SysctlProfile::Kernel => !sysctls.values.is_empty(),
        SysctlProfile::Unset => sysctls.values.is_empty(),
    }
}

//! The RPCs that each command makes, for `lvsctl auth can-i`.

use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_proto::v1::Permission;

use crate::render::auth::CommandAccess;

/// An `lvsctl` command and the RPCs that it needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommandRpcs {
    /// Full command name, such as `node remove`.
    pub(super) name: &'static str,
    /// Required RPCs of the `Control` service. Empty for offline commands.
    pub(super) rpcs: &'static [&'static str],
}

const fn verb(name: &'static str, rpcs: &'static [&'static str]) -> CommandRpcs {
    CommandRpcs { name, rpcs }
}

#[rustfmt::skip]
pub(super) const ALL_COMMANDS: &[CommandRpcs] = &[
    verb("lint",               &[]),
    verb("simulate",           &["Plan"]),
    verb("plan",               &["Plan"]),
    verb("apply",              &["Apply"]),
    verb("confirm",            &["Confirm"]),
    verb("get",                &["Get"]),
    verb("edit",               &["Get", "Apply"]),
    verb("diff",               &["Get"]),
    verb("rollback",           &["History", "Get", "Apply"]),
    verb("pool list",          &["Status"]),
    verb("pool add",           &["Get", "Apply"]),
    verb("pool set",           &["Get", "Apply"]),
    verb("pool remove",        &["Get", "Apply"]),
    verb("service add",        &["Get", "Apply"]),
    verb("service set",        &["Get", "Apply"]),
    verb("service remove",     &["Get", "Apply"]),
    verb("realserver add",     &["Get", "Apply"]),
    verb("realserver set",     &["Get", "Apply"]),
    verb("realserver remove",  &["Get", "Apply"]),
    verb("drain",              &["Drain"]),
    verb("undrain",            &["Drain"]),
    verb("override",           &["SetOverride"]),
    verb("status",             &["Status"]),
    verb("top",                &["WatchTraffic"]),
    verb("open",               &["OpenPage"]),
    verb("snmp",               &["Status", "Get", "ListIpvs"]),
    verb("explain",            &["Explain"]),
    verb("probe",              &["ProbeService"]),
    verb("doctor",             &["Examine"]),
    verb("debug bundle",       &["Status"]),
    verb("ipvs list",          &["ListIpvs"]),
    verb("ipvs stats",         &["ListIpvs"]),
    verb("ipvs rate",          &["ListIpvs"]),
    verb("ipvs conns",         &["ListIpvsConnections"]),
    verb("ipvs timeouts",      &["GetIpvsConfig"]),
    verb("ipvs daemon",        &["GetIpvsConfig"]),
    verb("ipvs zero",          &["ZeroIpvs"]),
    verb("ipvs save",          &["ListIpvs"]),
    verb("ipvs restore",       &["RestoreIpvs"]),
    verb("node list",          &["Status"]),
    verb("node describe",      &["Status"]),
    verb("node can-stop",      &["Status"]),
    verb("node down",          &["DeclareNodeDown"]),
    verb("node remove",        &["RemoveNode"]),
    verb("token create",       &["CreateToken"]),
    verb("token list",         &["ListTokens"]),
    verb("token revoke",       &["RevokeToken"]),
    verb("ca status",           &["ListCertificates"]),
    verb("ca rotate",           &["RotateAuthority"]),
    verb("operator create",    &["CreateOperator"]),
    verb("operator list",      &["ListOperators"]),
    verb("operator revoke",    &["RevokeOperator"]),
    verb("failover",           &["Failover"]),
    verb("vip status",         &["Status"]),
    verb("vip add",            &["Get", "Apply"]),
    verb("vip set",            &["Get", "Apply"]),
    verb("vip remove",         &["Get", "Apply"]),
    verb("vip take",           &["Status", "Get", "Apply"]),
    verb("vip yield",          &["Get", "Apply"]),
    verb("fleet set",          &["Get", "Apply"]),
    verb("import keepalived",  &[]),
    verb("import ipvsadm",     &[]),
    verb("import kernel",      &["ListIpvs"]),
    verb("export keepalived",  &["Get"]),
    verb("export ipvsadm",     &["Get"]),
    verb("snapshot save",      &["SaveSnapshot"]),
    verb("snapshot inspect",   &[]),
    verb("snapshot restore",   &["Get", "Apply", "Drain", "SetOverride"]),
    verb("upgrade status",     &["GetUpgrade"]),
    verb("upgrade finalize",   &["FinalizeUpgrade"]),
    verb("history",            &["History"]),
    verb("trace",              &["Trace"]),
    verb("events",             &["ListEvents"]),
    verb("auth whoami",        &["WhoAmI"]),
    verb("auth can-i",         &["WhoAmI"]),
    verb("login",              &[]),
    verb("context list",       &[]),
    verb("context use",        &[]),
    verb("context remove",     &[]),
    verb("completion",         &[]),
    verb("version",            &["Version"]),
];

impl CommandRpcs {
    /// Looks up a command by name, with or without the `lvsctl ` prefix.
    pub(super) fn find_by_name(name: &str) -> Option<&'static Self> {
        let name = name.trim_prefix("lvsctl ");
        ALL_COMMANDS.iter().find(|verb| verb.name == name)
    }

    /// Checks whether `permissions` allow this command. An RPC that the agent does not list is denied.
    pub(super) fn check_access(&self, permissions: &[Permission]) -> CommandAccess {
        let mut access = CommandAccess {
            verb: self.name,
            needs: OperatorRole::Viewer,
            allowed: true,
            only: String::new(),
            pools: String::new(),
        };
        for call in self.rpcs {
            let permission = permissions.iter().find(|permission| permission.call == *call);
            let required_role =
                permission.and_then(|permission| OperatorRole::named(&permission.role));
            access.needs = access.needs.max(required_role.unwrap_or(OperatorRole::Admin));
            access.allowed &= permission.is_some_and(|permission| permission.allowed);
            if let Some(permission) = permission.filter(|permission| !permission.only.is_empty()) {
                access.only.clone_from(&permission.only);
            }
            if let Some(permission) = permission.filter(|permission| !permission.pools.is_empty()) {
                access.pools.clone_from(&permission.pools);
            }
        }
        access
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Args;

    fn collect_leaf_commands(command: &clap::Command, prefix: &str, names: &mut BTreeSet<String>) {
        for subcommand in command.get_subcommands() {
            let name = format!("{prefix} {}", subcommand.get_name());
            match subcommand.has_subcommands() {
                true => collect_leaf_commands(subcommand, &name, names),
                false => _ = names.insert(name.trim().to_owned()),
            }
        }
    }

    #[test]
    fn every_command_is_listed_with_its_rpcs() {
        let mut commands = BTreeSet::new();
        collect_leaf_commands(&Args::command(), "", &mut commands);
        let listed: BTreeSet<String> =
            ALL_COMMANDS.iter().map(|verb| verb.name.to_owned()).collect();
        assert_eq!(commands, listed);
    }

    #[test]
    fn command_requires_permission_for_all_its_rpcs() {
        let permission = |call: &str, role: &str, allowed, only: &str| Permission {
            call: call.into(),
            role: role.into(),
            allowed,
            only: only.into(),
            pools: String::new(),
        };
        let permissions = [
            permission("Get", "viewer", true, ""),
            permission("Apply", "editor", false, ""),
            permission("Drain", "operator", true, "rs-1"),
        ];
        let describe_access = |verb: &str| {
            let access = CommandRpcs::find_by_name(verb).unwrap().check_access(&permissions);
            format!("{} {}", access.needs, access.summary())
        };
        assert_eq!(describe_access("get"), "viewer yes");
        assert_eq!(describe_access("lvsctl edit"), "editor no");
        assert_eq!(describe_access("drain"), "operator yes, only for rs-1");
        assert_eq!(describe_access("import ipvsadm"), "viewer yes");
        assert_eq!(describe_access("node remove"), "admin no", "the agent does not know it");
        assert!(CommandRpcs::find_by_name("dance").is_none());
    }
}

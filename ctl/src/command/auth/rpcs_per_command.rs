//! Which calls each command makes.

use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_proto::v1::Permission;

use crate::render::auth::Answer;

/// A command of `lvsctl`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Verb {
    /// Its words.
    pub(super) name: &'static str,
    /// The calls of the service `Control` that it cannot do without; none, if it asks no agent.
    pub(super) calls: &'static [&'static str],
}

const fn verb(name: &'static str, calls: &'static [&'static str]) -> Verb {
    Verb { name, calls }
}

/// Every command.
#[rustfmt::skip]
pub(super) const VERBS: &[Verb] = &[
    verb("lint",               &[]),
    verb("simulate",           &[]),
    verb("plan",               &["Plan"]),
    verb("apply",              &["Apply"]),
    verb("confirm",            &["Confirm"]),
    verb("get",                &["Get"]),
    verb("edit",               &["Get", "Apply"]),
    verb("diff",               &["Get"]),
    verb("rollback",           &["Get", "Apply"]),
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
    verb("node can-stop",      &["Status"]),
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
    verb("snapshot restore",   &["Get", "Apply"]),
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

impl Verb {
    /// The command of these words.
    pub(super) fn called(words: &str) -> Option<&'static Self> {
        let words = words.strip_prefix("lvsctl ").unwrap_or(words);
        VERBS.iter().find(|verb| verb.name == words)
    }

    /// Whether somebody with these permissions may run it. A call that the agent does not know is not allowed.
    pub(super) fn answer(&self, permissions: &[Permission]) -> Answer {
        let mut answer = Answer {
            verb: self.name,
            needs: OperatorRole::Viewer,
            allowed: true,
            only: String::new(),
        };
        for call in self.calls {
            let permission = permissions.iter().find(|permission| permission.call == *call);
            let needs = permission.and_then(|permission| OperatorRole::named(&permission.role));
            answer.needs = answer.needs.max(needs.unwrap_or(OperatorRole::Admin));
            answer.allowed &= permission.is_some_and(|permission| permission.allowed);
            if let Some(permission) = permission.filter(|permission| !permission.only.is_empty()) {
                answer.only.clone_from(&permission.only);
            }
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Args;

    fn leaves(command: &clap::Command, words: &str, found: &mut BTreeSet<String>) {
        for one in command.get_subcommands() {
            let name = format!("{words} {}", one.get_name());
            match one.has_subcommands() {
                true => leaves(one, &name, found),
                false => _ = found.insert(name.trim().to_owned()),
            }
        }
    }

    #[test]
    fn every_command_says_which_calls_it_makes() {
        let mut commands = BTreeSet::new();
        leaves(&Args::command(), "", &mut commands);
        let listed: BTreeSet<String> = VERBS.iter().map(|verb| verb.name.to_owned()).collect();
        assert_eq!(commands, listed);
    }

    #[test]
    fn a_command_needs_what_each_of_its_calls_needs() {
        let permission = |call: &str, role: &str, allowed, only: &str| Permission {
            call: call.into(),
            role: role.into(),
            allowed,
            only: only.into(),
        };
        let permissions = [
            permission("Get", "viewer", true, ""),
            permission("Apply", "editor", false, ""),
            permission("Drain", "operator", true, "rs-1"),
        ];
        let words = |verb: &str| {
            let answer = Verb::called(verb).unwrap().answer(&permissions);
            format!("{} {}", answer.needs, answer.word())
        };
        assert_eq!(words("get"), "viewer yes");
        assert_eq!(words("lvsctl edit"), "editor no");
        assert_eq!(words("drain"), "operator yes, only for rs-1");
        assert_eq!(words("import ipvsadm"), "viewer yes");
        assert_eq!(words("node remove"), "admin no", "the agent does not know it");
        assert!(Verb::called("dance").is_none());
    }
}

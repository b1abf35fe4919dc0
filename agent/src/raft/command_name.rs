//! Names of commands, for the attribute `command` of the span `raft.propose`.

use lvsmesh_core::command::Command;
use lvsmesh_core::events::Fact;

pub(super) fn command_name(command: &Command) -> &'static str {
    match command {
        Command::Audited { command: Some(inner), .. } => command_name(inner),
        Command::Observed(facts) => facts.last().map_or("events", fact_name),
        Command::Apply(_) | Command::Amend(_) | Command::ApplyPending(_) => "apply",
        Command::Confirmation { .. } => "confirm",
        Command::Admit(_) | Command::Enrol(_) => "join",
        Command::Remove { .. } => "remove-node",
        Command::CreateToken { .. } => "create-token",
        Command::RevokeToken { .. } => "revoke-token",
        Command::Ready(_) | Command::Reports(_) => "readiness",
        Command::Addresses { .. } => "addresses",
        Command::Health(_) => "health",
        Command::Suspect(_) => "suspect",
        Command::SlowStart(_) => "slow-start",
        Command::DynamicWeights(_) => "dynamic-weights",
        Command::Discovered(_) => "discovery",
        Command::Drain { .. } | Command::Undrain { .. } | Command::Rebooted { .. } => "drain",
        Command::Forget { .. } => "forget",
        Command::DrainDirector { .. } => "drain-director",
        Command::Override { .. } | Command::EndOverrides { .. } => "override",
        Command::Authority(_) => "rotate-ca",
        Command::LeaseKey(_) => "rotate-lease-key",
        Command::AddOperator { .. } => "add-operator",
        Command::RevokeOperator { .. } => "revoke-operator",
        Command::Audited { command: None, .. } => "audit",
        Command::Routes { .. } => "routes",
        Command::Finalize { .. } => "finalize-upgrade",
        Command::SetFleetId(_) => "fleet-id",
        Command::Adapt(_) => "quorum-policy",
        Command::EndRemovals(_) => "end-removals",
        Command::SetDown { .. } => "node-down",
        Command::Merge(_) => "merge",
    }
}

const fn fact_name(fact: &Fact) -> &'static str {
    match fact {
        Fact::Holds { .. } | Fact::HoldsSet { .. } => "vips-moved",
        Fact::Unheld { .. } | Fact::SetUnheld { .. } => "vips-lost",
        Fact::TrialServed { .. } => "trial-vip-moved",
        Fact::Yields { .. } => "handover",
        Fact::Silent(_) => "node-lost",
        Fact::Answers(_) => "node-back",
        Fact::Differs { .. } => "directors-disagree",
        Fact::Agrees(_) => "directors-agree",
        Fact::Repaired { .. } => "drift-repaired",
        Fact::Ends { .. } => "certificate-ends",
        Fact::Regained { .. } => "no-quorum",
        Fact::Fails { .. } => "component-failed",
        Fact::Works(_) => "component-back",
        Fact::Removed(_) => "component-removed",
        Fact::Sending { .. } | Fact::Sent { .. } => "notification",
    }
}

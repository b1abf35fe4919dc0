//! Audit log: records each change with its author in the Raft log, if the cluster version supports auditing.

use lvsmesh_core::command::{AuditRecord, Command, Outcome};
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::clock::unix_ms;

use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;

impl FleetHandle {
    /// Proposes an operator's command with an audit entry. `description` is the equivalent `lvsctl` command line,
    /// without `lvsctl`.
    ///
    /// # Errors
    ///
    /// See [`crate::fleet::calls::leader_forwarding::Leader::propose`].
    pub(crate) async fn propose_audited(
        &self,
        context: &CallContext,
        description: String,
        command: Command,
    ) -> Result<Outcome, CallError> {
        self.propose_idempotent(context, "", description, command).await
    }

    /// Like [`Self::propose_audited`], but applies the command at most once per request ID, provided that
    /// [`Self::has_audit_log`] is true.
    ///
    /// # Errors
    ///
    /// See [`crate::fleet::calls::leader_forwarding::Leader::propose`].
    pub(crate) async fn propose_idempotent(
        &self,
        context: &CallContext,
        request_id: &str,
        description: String,
        command: Command,
    ) -> Result<Outcome, CallError> {
        let command = match self.has_audit_log() {
            true => {
                let act = AuditRecord {
                    request: request_id.to_owned(),
                    ..audit_entry(context, description)
                };
                Command::Asked { act, command: Some(Box::new(command)) }
            }
            false => command,
        };
        self.leader.propose(command).await
    }

    /// Adds an audit entry for an operator action that has no Raft command of its own.
    ///
    /// # Errors
    ///
    /// See [`crate::fleet::calls::leader_forwarding::Leader::propose`].
    pub(crate) async fn record_audit_entry(
        &self,
        context: &CallContext,
        description: String,
    ) -> Result<(), CallError> {
        match self.has_audit_log() {
            true => {
                let command =
                    Command::Asked { act: audit_entry(context, description), command: None };
                self.leader.propose(command).await.map(drop)
            }
            false => Ok(()),
        }
    }

    /// Whether the cluster version lets log entries record their author and request ID.
    pub(crate) fn has_audit_log(&self) -> bool {
        self.applied_state().allows(Feature::Audit)
    }
}

pub(in crate::fleet) fn audit_entry(context: &CallContext, description: String) -> AuditRecord {
    AuditRecord {
        author: context.author.clone(),
        from: context.from.map_or_else(String::new, |address| address.to_string()),
        unix_ms: unix_ms(),
        what: description,
        request: String::new(),
    }
}

//! Audit log: records each change with its author in the Raft log.

use lvsmesh_core::command::{AuditRecord, Command, Outcome};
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

    /// Like [`Self::propose_audited`], but applies the command at most once per request ID.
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
        let act =
            AuditRecord { request: request_id.to_owned(), ..audit_entry(context, description) };
        let command = Command::Audited { record: act, command: Some(Box::new(command)) };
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
        let command = Command::Audited { record: audit_entry(context, description), command: None };
        self.leader.propose(command).await.map(drop)
    }
}

pub(in crate::fleet) fn audit_entry(context: &CallContext, description: String) -> AuditRecord {
    AuditRecord {
        author: context.author.clone(),
        from: context.from.map_or_default(|address| address.to_string()),
        unix_ms: unix_ms(),
        what: description,
        request: String::new(),
    }
}

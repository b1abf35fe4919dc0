//! Who did what: a change goes into the log with whoever asked for it, if the cluster version allows that.

use lvsmesh_core::command::{AuditRecord, Command, Outcome};
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::clock::unix_ms;

use super::call_error::CallError;
use super::handle::FleetHandle;
use super::leader_forwarding::CallContext;

impl FleetHandle {
    /// Proposes what an operator asked for. `what`: the command of `lvsctl` that does it, without `lvsctl`.
    ///
    /// # Errors
    ///
    /// As [`super::leader_forwarding::Leader::propose`].
    pub(crate) async fn propose_for(
        &self,
        context: &CallContext,
        what: String,
        command: Command,
    ) -> Result<Outcome, CallError> {
        self.propose_once(context, "", what, command).await
    }

    /// The same of a request that has a name: it is not carried out twice. Only where [`Self::remembers`].
    ///
    /// # Errors
    ///
    /// As [`super::leader_forwarding::Leader::propose`].
    pub(crate) async fn propose_once(
        &self,
        context: &CallContext,
        request: &str,
        what: String,
        command: Command,
    ) -> Result<Outcome, CallError> {
        let command = match self.remembers() {
            true => {
                let act = AuditRecord { request: request.to_owned(), ..act(context, what) };
                Command::Asked { act, command: Some(Box::new(command)) }
            }
            false => command,
        };
        self.leader.propose(command).await
    }

    /// Remembers what an operator asked for and the log does not do.
    ///
    /// # Errors
    ///
    /// As [`super::leader_forwarding::Leader::propose`].
    pub(crate) async fn remember(
        &self,
        context: &CallContext,
        what: String,
    ) -> Result<(), CallError> {
        match self.remembers() {
            true => {
                let command = Command::Asked { act: act(context, what), command: None };
                self.leader.propose(command).await.map(drop)
            }
            false => Ok(()),
        }
    }

    /// Whether entries record who asked for them, and under which request ID.
    pub(crate) fn remembers(&self) -> bool {
        self.applied().allows(Feature::Audit)
    }
}

pub(super) fn act(context: &CallContext, what: String) -> AuditRecord {
    AuditRecord {
        author: context.author.clone(),
        from: context.from.map_or_else(String::new, |address| address.to_string()),
        unix_ms: unix_ms(),
        what,
        request: String::new(),
    }
}

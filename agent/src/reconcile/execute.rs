//! Performs a plan's operations, batch after batch. Operations in one batch do not depend on each other.

use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_core::plan::{
    Action, Failed, GlobalsAction, HostAction, MarksAction, Op, PathAction, TableAction, batches,
};
use lvsmesh_kernel::{Errno, Kernel, KernelError, chain};
use tracing::field::Empty;

/// What to do where there is nothing better to say.
pub(super) const AGAIN: &str = "the agent retries every second; see `journalctl -u lvs-agent`";

/// A batch of up to this many operations is logged and traced one by one, a greater one as a whole.
const TOLD: usize = 32;

/// An operation that failed, or was not tried because of one that had.
#[derive(Debug)]
pub(super) struct Failure {
    /// Operation and reason, in one line.
    pub(super) text: String,
    /// It may have been performed nevertheless.
    pub(super) uncertain: bool,
    /// What the kernel has against it; `None` where that stands with another operation.
    pub(super) finding: Option<Finding>,
}

/// What became of a list of operations.
#[derive(Debug, Default)]
pub(super) struct Performed {
    /// How many succeeded.
    pub(super) done: u64,
    /// The others.
    pub(super) failures: Vec<Failure>,
}

/// Performs the operations in order. After a failure, only operations that depend on the failed one are left out.
pub(super) async fn perform<K: Kernel>(kernel: &mut K, ops: &[Op]) -> Performed {
    let mut out = Performed::default();
    let mut failed = Failed::default();
    for batch in batches(ops) {
        let mut ready: Vec<&Op> = Vec::with_capacity(batch.len());
        for op in batch {
            let Some(cause) = failed.cause(&op.action) else {
                ready.push(op);
                continue;
            };
            let text =
                format!("{}: skipped because an earlier operation failed: {cause}", op.action);
            out.failures.push(Failure { text, uncertain: false, finding: None });
            failed.record(&op.action);
        }
        let outcomes = send(kernel, &ready).await;
        for (op, outcome) in ready.into_iter().zip(outcomes) {
            match outcome {
                Ok(()) => out.done += 1,
                Err(error) if is_gone(&op.action, &error) => {}
                Err(error) => {
                    let uncertain = error.is_uncertain();
                    let (text, finding) = (explain(&error), Some(refusal(&error)));
                    out.failures.push(Failure { text, uncertain, finding });
                    failed.record(&op.action);
                }
            }
        }
    }
    out
}

/// Whether an address that was to be removed is gone already. A VIP that a dead agent left has a lifetime, which may end at any moment.
fn is_gone(action: &Action, error: &KernelError) -> bool {
    matches!(action, Action::Host(HostAction::RemoveAddress { .. }))
        && error.errno() == Some(Errno::EADDRNOTAVAIL)
}

/// Performs operations that do not depend on each other, and logs and traces their outcomes.
async fn send<K: Kernel>(kernel: &mut K, ops: &[&Op]) -> Vec<Result<(), KernelError>> {
    let Some(first) = ops.first() else { return vec![] };
    let actions: Vec<&Action> = ops.iter().map(|op| &op.action).collect();
    if ops.len() > TOLD {
        let count = ops.len();
        let span =
            tracing::info_span!("kernel.perform", op = kind(&first.action), count, error = Empty);
        let outcomes = kernel.perform_all(&actions).await;
        for (op, outcome) in ops.iter().zip(&outcomes) {
            if outcome.is_ok() {
                span.in_scope(
                    || tracing::debug!(action = %op.action, reason = %op.reason, "performed"),
                );
            }
        }
        let failed = outcomes.iter().filter(|outcome| outcome.is_err()).count();
        if failed > 0 {
            span.record("error", format!("{failed} of {count} failed"));
        }
        span.in_scope(|| {
            tracing::info!(first = %first.action, reason = %first.reason, count, failed, "kernel operations performed");
        });
        return outcomes;
    }
    let spans: Vec<_> = ops
        .iter()
        .map(|op| tracing::info_span!("kernel.perform", op = kind(&op.action), object = %op.action, error = Empty))
        .collect();
    let outcomes = kernel.perform_all(&actions).await;
    for ((op, span), outcome) in ops.iter().zip(&spans).zip(&outcomes) {
        match outcome {
            Ok(()) => {
                span.in_scope(
                    || tracing::info!(action = %op.action, reason = %op.reason, "performed"),
                );
            }
            Err(error) => {
                span.record("error", explain(error));
            }
        }
    }
    outcomes
}

/// A name of low cardinality for spans.
fn kind(action: &Action) -> &'static str {
    match action {
        Action::Table(action) => match action {
            TableAction::AddService(..) => "add_service",
            TableAction::SetService(..) => "set_service",
            TableAction::RemoveService(_) => "remove_service",
            TableAction::AddDestination(..) => "add_real_server",
            TableAction::SetDestination(..) => "set_real_server",
            TableAction::RemoveDestination(..) => "remove_real_server",
        },
        Action::Globals(action) => match action {
            GlobalsAction::SetTimeout { .. } => "set_timeout",
            GlobalsAction::StartDaemon(_) => "start_daemon",
            GlobalsAction::StopDaemon(_) => "stop_daemon",
        },
        Action::Host(action) => match action {
            HostAction::AddAddress { .. } => "add_address",
            HostAction::RemoveAddress { .. } => "remove_address",
            HostAction::SetSysctl { .. } => "set_sysctl",
        },
        Action::Path(action) => match action {
            PathAction::AddTunnel(_) => "add_tunnel",
            PathAction::RaiseTunnel(_) => "raise_tunnel",
            PathAction::RemoveTunnel(_) => "remove_tunnel",
            PathAction::AddPort(_) => "add_gue_port",
            PathAction::RemovePort(_) => "remove_gue_port",
            PathAction::AddRule(_) => "add_rule",
            PathAction::RemoveRule(_) => "remove_rule",
            PathAction::AddRoute(_) => "add_route",
            PathAction::RemoveRoute(_) => "remove_route",
        },
        Action::Marks(MarksAction::Set(_)) => "set_marks",
        Action::Marks(MarksAction::Clear) => "clear_marks",
    }
}

/// The error as one of the things that are wrong with this machine.
pub(super) fn refusal(error: &KernelError) -> Finding {
    let remedy = error.hint().unwrap_or_else(|| AGAIN.to_owned());
    Finding::fault(Check::Kernel, chain(error), remedy)
}

/// The error with its sources and what can be done, in one line.
pub(super) fn explain(error: &KernelError) -> String {
    match error.hint() {
        Some(hint) => format!("{} ({hint})", chain(error)),
        None => chain(error),
    }
}

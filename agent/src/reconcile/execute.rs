//! Executes a plan's operations in batches.

use lvsmesh_core::doctor::{Check, Finding};
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::ConntrackAction;
use lvsmesh_core::kernel_diff::{
    Action, Failed, GlobalsAction, HostAction, MarksAction, Op, PathAction, TableAction, batches,
};
use lvsmesh_kernel::{Errno, Kernel, KernelError};
use tracing::field::Empty;

/// The remedy shown when an error has no specific hint.
pub(super) const DEFAULT_REMEDY: &str =
    "the agent retries every second; see `journalctl -u lvs-agent`";

/// Largest batch whose operations are logged and traced individually. Larger batches get a summary.
const MAX_INDIVIDUALLY_LOGGED_OPS: usize = 32;

/// An operation that failed, or was skipped because of an earlier failure.
#[derive(Debug)]
pub(super) struct Failure {
    pub(super) description: String,
    pub(super) may_have_taken_effect: bool,
    /// The kernel's error as a `doctor` diagnostic. `None` for a skipped operation.
    pub(super) finding: Option<Finding>,
}

impl Failure {
    fn skipped(op: &Op, cause: &Action) -> Self {
        let description =
            format!("{}: skipped because an earlier operation failed: {cause}", op.action);
        Self { description, may_have_taken_effect: false, finding: None }
    }
}

#[derive(Debug, Default)]
pub(super) struct ExecutionResult {
    pub(super) success_count: u64,
    pub(super) failures: Vec<Failure>,
}

/// Executes the operations in order. After a failure, skips only the operations that depend on the failed operation.
pub(super) async fn execute_ops<K: Kernel>(kernel: &mut K, ops: &[Op]) -> ExecutionResult {
    let mut out = ExecutionResult::default();
    let mut failed = Failed::default();
    let mut done: Vec<&Op> = Vec::new();
    for batch in kernel_batches(ops) {
        let mut ready: Vec<&Op> = Vec::with_capacity(batch.len());
        for op in batch {
            if let Some(cause) = failed.cause(&op.action) {
                out.failures.push(Failure::skipped(op, cause));
                failed.record(&op.action);
            } else {
                ready.push(op);
            }
        }
        let outcomes = execute_batch(kernel, &ready).await;
        for (op, outcome) in ready.into_iter().zip(outcomes) {
            match outcome {
                Ok(()) => {
                    out.success_count += 1;
                    done.push(op);
                }
                Err(error) if is_already_removed(&op.action, &error) => {}
                Err(error) => {
                    out.failures.push(match failed.cause(&op.action) {
                        Some(cause) if !error.is_uncertain() => Failure::skipped(op, cause),
                        _ => Failure {
                            description: describe_error(&error),
                            may_have_taken_effect: error.is_uncertain(),
                            finding: Some(error_to_finding(&error)),
                        },
                    });
                    failed.record(&op.action);
                }
            }
        }
    }
    // This comes last, because a packet that finds no IPVS service yet creates another untranslated entry.
    for op in done {
        if let Action::Conntrack(ConntrackAction::Set(rules)) = &op.action {
            kernel.reset_untranslated_flows(rules);
        }
    }
    out
}

/// Like [`batches`], but each new service is followed at once by its real servers, because IPVS refuses connections to
/// an empty service. If the kernel rejects the service, it rejects those real servers too.
fn kernel_batches(ops: &[Op]) -> Vec<Vec<&Op>> {
    let adds_service = |op: &&Op| matches!(op.action, Action::Table(TableAction::AddService(..)));
    let adds_server = |op: &Op| matches!(op.action, Action::Table(TableAction::AddDestination(..)));
    let mut merged: Vec<Vec<&Op>> = Vec::new();
    for batch in batches(ops) {
        match merged.last_mut() {
            Some(last) if last.iter().any(adds_service) && batch.iter().any(adds_server) => {
                last.extend(batch);
                last.sort_by_key(|op| op.action.service());
            }
            _ => merged.push(batch.iter().collect()),
        }
    }
    merged
}

/// Whether an address removal failed because the address no longer exists. A VIP left by a dead agent has a lifetime
/// that can expire at any time.
fn is_already_removed(action: &Action, error: &KernelError) -> bool {
    matches!(action, Action::Host(HostAction::RemoveAddress { .. }))
        && error.errno() == Some(Errno::EADDRNOTAVAIL)
}

/// Executes a batch, and logs and traces the outcomes.
async fn execute_batch<K: Kernel>(kernel: &mut K, ops: &[&Op]) -> Vec<Result<(), KernelError>> {
    let Some(first) = ops.first() else { return vec![] };
    let actions: Vec<&Action> = ops.iter().map(|op| &op.action).collect();
    if ops.len() > MAX_INDIVIDUALLY_LOGGED_OPS {
        let count = ops.len();
        let span = tracing::info_span!(
            "kernel.perform",
            op = action_label(&first.action),
            count,
            error = Empty
        );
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
        .map(|op| tracing::info_span!("kernel.perform", op = action_label(&op.action), object = %op.action, error = Empty))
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
                span.record("error", describe_error(error));
            }
        }
    }
    outcomes
}

/// Returns a low-cardinality name of the action for tracing spans.
fn action_label(action: &Action) -> &'static str {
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
        Action::Conntrack(ConntrackAction::Set(_)) => "set_conntrack_rules",
        Action::Conntrack(ConntrackAction::Clear) => "clear_conntrack_rules",
    }
}

pub(super) fn error_to_finding(error: &KernelError) -> Finding {
    let remedy = error.hint().unwrap_or_else(|| DEFAULT_REMEDY.to_owned());
    Finding::fault(Check::Kernel, chain(error), remedy)
}

/// Formats the error, its sources and its hint on one line.
pub(super) fn describe_error(error: &KernelError) -> String {
    match error.hint() {
        Some(hint) => format!("{} ({hint})", chain(error)),
        None => chain(error),
    }
}

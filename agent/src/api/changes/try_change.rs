//! Tries a change before it is committed. The leader records the attempt in the audit log, and has the directors send
//! the probes that [`TryPlan`] selects.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::change::preview::{
    Assignment, Findings, LiveDirectors, ProjectedState, Syn, TryPlan, TryResults,
};
use lvsmesh_core::command::Command;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_target::Interfaces;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::pki::operators::OperatorRole;
use lvsmesh_core::state::State;
use lvsmesh_core::time::millis;
use lvsmesh_core::vip_engine::address_prober::AddressUse;
use lvsmesh_proto::convert::{decode_entry, encode_entry};
use lvsmesh_proto::internal::v1::tried_address::User;
use lvsmesh_proto::internal::v1::{
    TriedAddress, TriedCheck, TriedSyn, TryChangeRequest, TryChangeResponse,
};
use lvsmesh_proto::v1;
use tokio::time::{Instant, timeout_at};

use super::document_jobs;
use crate::api::access::authorization::insufficient_role_error;
use crate::blocking::queue;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::health::{AllowedPrograms, trying};
use crate::lease::probe_new_addresses;
use crate::transport::channels::one_line;

/// Maximum time for which probes are sent.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// Time for another director's response to arrive after its probes have ended.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);

/// The part of the caller's timeout that is kept for collecting and judging the results.
const JUDGING_MARGIN: Duration = Duration::from_millis(1500);

const AWAITS_ROUTES: &str = "no real server was tried, because some may be reachable only by the routes that the change adds";

/// Checks a request with `try_change`. Every agent on its way does, and the leader sees the original caller's role.
pub(crate) fn authorize(
    fleet: &FleetHandle,
    context: &CallContext,
    request: &v1::PlanRequest,
) -> Result<(), CallError> {
    if context.role < OperatorRole::Editor {
        let (who, state) = (context.author.clone(), fleet.applied_state());
        return Err(insufficient_role_error(who, context.role, OperatorRole::Editor, &state));
    }
    if !request.clients_only || request.simulate.is_some() {
        let reason = "needs `clients_only`, and cannot be combined with `simulate`".to_owned();
        return Err(CallError::Field { field: "try_change", reason });
    }
    Ok(())
}

/// The parts of this machine's configuration that its probes need.
#[derive(Clone, Copy)]
pub(crate) struct LocalProber<'a> {
    pub(crate) programs: &'a Arc<AllowedPrograms>,
    pub(crate) interfaces: &'a Interfaces,
}

impl LocalProber<'_> {
    /// Runs the share of `own`, which is this machine. `new` is the state after the change.
    async fn run(
        self,
        plan: &TryPlan,
        assignment: &Assignment,
        new: &State,
        own: &Member,
        deadline: Instant,
    ) -> TryResults {
        let mut groups = plan.addresses(assignment, new, own);
        for new in &mut groups {
            new.group = self.interfaces.vips(std::slice::from_ref(&new.group)).remove(0);
        }
        let vips = match groups.is_empty() {
            true => Vec::new(),
            false => self.interfaces.vips(&new.declared_document().vips),
        };
        let (results, (addresses, listened_for)) = tokio::join!(
            trying::run(plan, assignment, self.programs, &own.addresses, deadline),
            probe_new_addresses(groups, vips, deadline)
        );
        TryResults { addresses, listened_for, ..results }
    }
}

/// A change that the leader tries.
pub(crate) struct Attempt<'a> {
    pub(crate) fleet: &'a FleetHandle,
    pub(crate) prober: LocalProber<'a>,
    pub(crate) context: &'a CallContext,
    pub(crate) state: &'a Arc<State>,
    pub(crate) projected: &'a Arc<ProjectedState>,
    pub(crate) command: &'a Command,
    /// The size of the change, for the job queue.
    pub(crate) input_len: usize,
}

impl Attempt<'_> {
    /// Returns the findings, and a warning for each director that has sent no results.
    pub(crate) async fn run(
        &self,
        directors: &LiveDirectors,
    ) -> Result<(Findings, Vec<String>), CallError> {
        let select = {
            let state = Arc::clone(self.state);
            let projected = Arc::clone(self.projected);
            let directors = directors.clone();
            let leader = self.fleet.identity.id;
            move || {
                let plan = TryPlan::new(&state, &projected.next);
                let assignments = plan.assignments(&projected.next, &directors, leader);
                (plan, assignments)
            }
        };
        let (plan, assignments) = queue::API.run(self.input_len, select).await;
        if !assignments.is_empty() {
            // No probe is sent unless this is committed.
            self.fleet.record_audit_entry(self.context, plan.audit_description()).await?;
        }

        let remaining = self.context.deadline.saturating_duration_since(Instant::now());
        let time_limit = remaining.saturating_sub(JUDGING_MARGIN).min(TIME_LIMIT);
        let calls: Vec<_> =
            assignments.iter().map(|(id, it)| self.run_on(*id, &plan, it, time_limit)).collect();
        let responses = join_all(calls).await;
        let mut warnings = Vec::from_iter(plan.awaits_routes.then(|| AWAITS_ROUTES.to_owned()));
        let mut reports = Vec::new();
        for (assignment, response) in assignments.into_values().zip(responses) {
            reports
                .push((assignment, response.map_err(|it| warnings.push(it)).unwrap_or_default()));
        }
        Ok((queue::API.run(self.input_len, move || plan.findings(&reports)).await, warnings))
    }

    async fn run_on(
        &self,
        director: NodeId,
        plan: &TryPlan,
        assignment: &Assignment,
        time_limit: Duration,
    ) -> Result<TryResults, String> {
        let Some(member) = self.state.member(director) else { return Ok(TryResults::default()) };
        let warning = |reason: &str| format!("{} has not tried the change: {reason}", member.name);
        if time_limit < trying::MIN_TIME_LIMIT {
            return Err(warning("too little of the request's timeout is left"));
        }
        let deadline = Instant::now() + time_limit;
        if director == self.fleet.identity.id {
            let new = &self.projected.next;
            return Ok(self.prober.run(plan, assignment, new, member, deadline).await);
        }
        let request = TryChangeRequest {
            entry: encode_entry(self.command, "", 0, 0),
            revision: self.state.revision(),
            pools: assignment.pools.iter().cloned().collect(),
            services: assignment.services.iter().cloned().collect(),
            addresses: assignment.has_addresses,
            time_limit_ms: millis(time_limit),
        };
        let mut peer = self.fleet.channels.peer_client(member);
        match timeout_at(deadline + RESPONSE_MARGIN, peer.try_change(request)).await {
            Ok(Ok(response)) => Ok(decode_results(response.into_inner())),
            Ok(Err(status)) => Err(warning(&one_line(&status))),
            Err(_) => Err(warning("request timed out")),
        }
    }
}

/// Sends this director's share of the probes, at the leader's request.
pub(crate) async fn handle_request(
    fleet: &FleetHandle,
    prober: LocalProber<'_>,
    request: TryChangeRequest,
) -> Result<TryChangeResponse, CallError> {
    let TryChangeRequest { entry, revision, pools, services, addresses, time_limit_ms } = request;
    let deadline = Instant::now() + Duration::from_millis(time_limit_ms).min(TIME_LIMIT);
    let mut applied = fleet.raft.state.clone();
    // If this node is still behind at the deadline, the change is rejected as stale.
    drop(timeout_at(deadline, applied.wait_for(|it| it.state.revision() >= revision)).await);
    let state = fleet.applied_state();
    let Some(own) = state.member(fleet.identity.id).filter(|it| it.is_director()) else {
        return Err(CallError::NotDirector { action: "try a change".to_owned() });
    };
    let own = own.clone();

    let input_len = entry.len() + document_jobs::estimated_state_len(&state);
    let select = move || -> Result<(TryPlan, State), CallError> {
        let decoded = decode_entry(&entry)
            .map_err(|error| CallError::Field { field: "entry", reason: chain(&error) })?;
        let new = ProjectedState::new(&state, Some(decoded.command))?.next;
        Ok((TryPlan::new(&state, &new), new))
    };
    let (plan, new) = queue::API.run(input_len, select).await?;
    let assignment = Assignment {
        pools: pools.into_iter().collect(),
        services: services.into_iter().collect(),
        has_addresses: addresses,
    };
    Ok(encode_results(prober.run(&plan, &assignment, &new, &own, deadline).await))
}

fn encode_results(results: TryResults) -> TryChangeResponse {
    let checks = results.checks.into_iter().map(|((pool, real_server), result)| TriedCheck {
        pool,
        real_server: real_server.to_string(),
        fault: result.err(),
    });
    let syns = results.syns.into_iter().map(|(syn, accepted)| TriedSyn {
        server: syn.server.to_string(),
        to: syn.to.to_string(),
        accepted,
    });
    let addresses = results.addresses.into_iter().map(|(address, result)| {
        let (user, mac) = match result {
            AddressUse::Free => (User::Nobody, Vec::new()),
            AddressUse::AnsweringNetwork => (User::AnsweringNetwork, Vec::new()),
            AddressUse::Host(mac) => (User::Host, mac.to_vec()),
            AddressUse::Gateway => (User::Gateway, Vec::new()),
            AddressUse::VrrpRouter => (User::VrrpRouter, Vec::new()),
        };
        TriedAddress { address: address.to_string(), user: user.into(), mac }
    });
    TryChangeResponse {
        checks: checks.collect(),
        syns: syns.collect(),
        addresses: addresses.collect(),
        listened_ms: millis(results.listened_for),
    }
}

fn decode_results(response: TryChangeResponse) -> TryResults {
    let checks = response.checks.into_iter().filter_map(|it| {
        Some(((it.pool, it.real_server.parse().ok()?), it.fault.map_or(Ok(()), Err)))
    });
    let syns = response.syns.into_iter().filter_map(|it| {
        Some((Syn { server: it.server.parse().ok()?, to: it.to.parse().ok()? }, it.accepted))
    });
    let addresses = response.addresses.into_iter().filter_map(|it| {
        let result = match it.user() {
            User::Unspecified => return None,
            User::Nobody => AddressUse::Free,
            User::AnsweringNetwork => AddressUse::AnsweringNetwork,
            User::Host => AddressUse::Host(it.mac[..].try_into().ok()?),
            User::Gateway => AddressUse::Gateway,
            User::VrrpRouter => AddressUse::VrrpRouter,
        };
        Some((it.address.parse().ok()?, result))
    });
    TryResults {
        checks: checks.collect(),
        syns: syns.collect(),
        addresses: addresses.collect(),
        listened_for: Duration::from_millis(response.listened_ms),
    }
}

//! The status of an HAProxy pair with `no_quorum: auto` in four situations, and the limits of one screen.
//!
//! Only the nodes' responses are written here. The agent's code builds each status from them.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use lvsmesh_agent::fleet::reports::member_report::MemberReport;
use lvsmesh_agent::fleet::reports::node_status::{NodeError, NodeResponses};
use lvsmesh_agent::lease::Unleased;
use lvsmesh_agent::raft::RaftStatus;
use lvsmesh_agent::status::fleet_status;
use lvsmesh_agent::transport::peer_error::PeerError;
use lvsmesh_core::command::{Apply, Candidate, Command, Outcome};
use lvsmesh_core::failover::director_ranking::{Programs, item_fault};
use lvsmesh_core::model::{Document, NoQuorum, NodeId, Role, SetName, Vip};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::{ExclusiveItem, Links, SelfResponse};
use lvsmesh_proto::v1::{NodeStatus, StatusResponse, TrackedItem};

const LVS_1: NodeId = NodeId(1);
const LVS_2: NodeId = NodeId(2);
const TERM: u64 = 3;
/// 2026-03-01T12:00:00Z.
const STARTED_AT: u64 = 1_772_366_400_000;
const FAILED_AT: u64 = STARTED_AT + 3_600_000;
const TIMEOUT: NodeError = NodeError::Timeout(Duration::from_millis(1200));

/// `lvs-1` holds the VIP, and HAProxy runs on both machines.
#[must_use]
pub fn healthy() -> StatusResponse {
    status(LVS_1, Ok(holding(standby(LVS_1), STARTED_AT)), Ok(standby(LVS_1)))
}

/// HAProxy has stopped on `lvs-1`, and `lvs-2` has taken over.
#[must_use]
pub fn failed_item() -> StatusResponse {
    status(LVS_1, Ok(without_haproxy(standby(LVS_2))), Ok(holding(standby(LVS_2), FAILED_AT)))
}

/// HAProxy has stopped on both machines.
#[must_use]
pub fn failed_item_on_both() -> StatusResponse {
    let failing = || without_haproxy(standby(LVS_1));
    status(LVS_1, Ok(holding(failing(), STARTED_AT)), Ok(failing()))
}

/// HAProxy is declared to run on one machine only, and runs on those in `running`. `lvs-1` holds the VIP if it may.
#[must_use]
pub fn exclusive_item(running: [bool; 2], is_mandatory: bool) -> StatusResponse {
    let [first, second] = running.map(|is_running| {
        let item = ExclusiveItem { name: "haproxy".to_owned(), sets: Vec::new() };
        let mut response = MemberReport { exclusive_items: vec![item], ..standby(LVS_1) };
        response.status.tracked[0].mandatory = is_mandatory;
        if !is_running {
            response = without_haproxy(response);
        }
        if !is_running && is_mandatory {
            let state = &mut response.set_mut(&SetName::DEFAULT).state;
            state.ineligible = state.programs.failure().cloned();
        }
        response
    });
    let first = if first.ineligibility(&SetName::DEFAULT).is_none() {
        holding(first, STARTED_AT)
    } else {
        first
    };
    status(LVS_1, Ok(first), Ok(second))
}

/// The fleet has grown to six directors, and HAProxy runs only on the one without a vote.
#[must_use]
pub fn item_only_on_sixth_director() -> StatusResponse {
    let response = |id: u64| match id {
        1 => holding(without_haproxy(standby(LVS_1)), STARTED_AT),
        6 => standby(LVS_1),
        _ => without_haproxy(standby(LVS_1)),
    };
    status_of(LVS_1, (1..=6).map(|id| (NodeId(id), Ok(response(id)))).collect())
}

/// `lvs-1` was shut down, and `lvs-2` has kept the VIP. Seen from `lvs-2`.
#[must_use]
pub fn one_off() -> StatusResponse {
    one_unreachable(TIMEOUT)
}

/// Like [`one_off`], but the status query to `lvs-1` fails with `error`.
#[must_use]
pub fn one_failing_with(error: PeerError) -> StatusResponse {
    one_unreachable(NodeError::Peer(error))
}

fn one_unreachable(error: NodeError) -> StatusResponse {
    let uncommitted = node_fault!(
        Uncommitted,
        "it cannot commit to the Raft log, so health check results, drains and overrides apply only on this node"
    );
    let survivor = MemberReport {
        unleased: Some(Unleased::Sticky),
        warnings: vec![uncommitted],
        ..holding(cut_off_from(LVS_1), FAILED_AT)
    };
    status(LVS_2, Err(error), Ok(survivor))
}

/// The management network is broken, and `lvs-2` has kept the VIP. Seen from `lvs-1`.
#[must_use]
pub fn split() -> StatusResponse {
    status(LVS_1, Ok(MemberReport { hears_member: true, ..cut_off_from(LVS_2) }), Err(TIMEOUT))
}

/// The only link of `lvs-1` is down. Seen from `lvs-1`.
#[must_use]
pub fn own_link_down() -> StatusResponse {
    status(LVS_1, Ok(without_carrier(cut_off_from(LVS_2))), Err(TIMEOUT))
}

/// Returns the status for every combination of five conditions on each director, and with an unreachable `lvs-2`.
pub fn all_combinations() -> impl Iterator<Item = StatusResponse> {
    all_combinations_after(|_, _| {})
}

/// Like [`all_combinations`], but each node's report is sent as a message, which `edit` may change.
pub fn all_combinations_after(
    edit: impl Fn(NodeId, &mut SelfResponse) + Copy,
) -> impl Iterator<Item = StatusResponse> {
    let send = move |id: NodeId, report: MemberReport| {
        let mut message = SelfResponse::from(report);
        edit(id, &mut message);
        MemberReport::from(message)
    };
    let response = |bits: u8, other: NodeId| {
        let mut response = if bits & 1 == 0 { standby(LVS_1) } else { cut_off_from(other) };
        response.is_drained = bits & 2 != 0;
        let changes = [
            (4, without_haproxy as fn(_) -> _),
            (8, without_carrier),
            (16, |it| holding(it, FAILED_AT)),
        ];
        let applied = changes.into_iter().filter(|(bit, _)| bits & bit != 0);
        (bits < 32).then(|| applied.fold(response, |it, (_, change)| change(it))).ok_or(TIMEOUT)
    };
    (0..32).flat_map(move |first| {
        (0..=32).map(move |second| {
            let first = response(first, LVS_2).map(|it| send(LVS_1, it));
            status(LVS_1, first, response(second, LVS_1).map(|it| send(LVS_2, it)))
        })
    })
}

/// Both directors warn of a fault, which makes `lvs-2` ineligible. `fault` is called for each mention of it.
pub fn fault_on_both(mut fault: impl FnMut() -> NodeFault) -> StatusResponse {
    let first = MemberReport { warnings: vec![fault()], ..holding(standby(LVS_1), STARTED_AT) };
    let mut second = MemberReport { warnings: vec![fault()], ..standby(LVS_1) };
    second.set_mut(&SetName::DEFAULT).state.ineligible = Some(fault());
    let send = |report: MemberReport| Ok(SelfResponse::from(report).into());
    status(LVS_1, send(first), send(second))
}

/// Returns the first line of each cause in the output of `lvsctl status`.
#[must_use]
pub fn causes(screen: &str) -> Vec<&str> {
    let block = screen.lines().skip_while(|line| *line != "WARNINGS").skip(1);
    let block = block.take_while(|line| !line.is_empty());
    block.filter(|line| !line.starts_with("    ")).map(str::trim).collect()
}

/// Returns why `screen` does not suit the person on call for a pair without services, if it does not.
#[must_use]
pub fn screen_fault(screen: &str) -> Option<String> {
    let lines: Vec<&str> = screen.lines().collect();
    let mut seen = BTreeSet::new();
    let repeated = lines.iter().find(|line| !line.is_empty() && !seen.insert(line.trim()));
    let wide = lines.iter().find(|line| line.chars().count() > 100);
    let unwanted = ["service", "real server", "IPVS", "sticky", "vrrp-fallback", "`"];
    (lines.len() > 24)
        .then(|| format!("it has {} lines", lines.len()))
        .or(wide.map(|line| format!("this line exceeds 100 columns: {line}")))
        .or(repeated.map(|line| format!("this line appears twice: {line}")))
        .or(unwanted.iter().find(|it| screen.contains(**it)).map(|it| format!("it mentions {it}")))
}

fn address(last_octet: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last_octet])
}

fn status(
    seen_by: NodeId,
    first: Result<MemberReport, NodeError>,
    second: Result<MemberReport, NodeError>,
) -> StatusResponse {
    status_of(seen_by, [(LVS_1, first), (LVS_2, second)].into())
}

/// Returns the status of a fleet with one director for each response.
fn status_of(seen_by: NodeId, responses: NodeResponses) -> StatusResponse {
    let director = |name: &str, last_octet: u8| Candidate {
        name: name.to_owned(),
        roles: BTreeSet::from([Role::Director]),
        addresses: vec![address(last_octet)],
        grpc: SocketAddr::new(address(last_octet), 7400),
        lease: SocketAddr::new(address(last_octet), 7401),
    };
    let vips = vec![Vip::new("www", "eth0", 51, vec![address(100)])];
    let mut document = Document { vips, ..Document::default() };
    (document.fleet.name, document.fleet.no_quorum) = ("web".to_owned(), NoQuorum::Auto);
    let apply = Apply {
        document,
        expected_revision: None,
        author: "local/lvs-1".to_owned(),
        message: String::new(),
        unix_ms: STARTED_AT,
    };
    let mut state = State::init("web", director("lvs-1", 101));
    let admit = |number: u8| Command::Admit(director(&format!("lvs-{number}"), 100 + number));
    for command in (2..).take(responses.len() - 1).map(admit).chain([Command::Apply(apply)]) {
        let outcome = state.apply(state.applied() + 1, command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }
    let voters = lvsmesh_core::membership::voters(state.members());
    let raft = RaftStatus { id: seen_by, term: TERM, voters, ..RaftStatus::default() };
    fleet_status(&state, &raft, &responses, &format!("lvs-{}", seen_by.0))
}

/// Returns the response of a healthy standby that follows `leader`.
fn standby(leader: NodeId) -> MemberReport {
    let haproxy = TrackedItem {
        kind: "process".to_owned(),
        name: "haproxy".to_owned(),
        result: "passing".to_owned(),
        since_unix_ms: STARTED_AT,
        ..TrackedItem::default()
    };
    let node = NodeStatus {
        reachable: true,
        revision: 1,
        converged: true,
        version: "0.4.0".to_owned(),
        tracked: vec![haproxy],
        started_unix_ms: STARTED_AT,
        ..NodeStatus::default()
    };
    MemberReport {
        status: node,
        raft_term: TERM,
        raft_leader: leader.0,
        hold_changed_unix_ms: STARTED_AT,
        ..MemberReport::default()
    }
}

/// Returns the response of a standby that has no leader and cannot reach `other`.
fn cut_off_from(other: NodeId) -> MemberReport {
    let links = Links { uncalled: vec![other.0], silent_voters: vec![other.0] };
    MemberReport { links: Some(links), ..standby(NodeId(0)) }
}

fn holding(mut response: MemberReport, since_unix_ms: u64) -> MemberReport {
    response.set_mut(&SetName::DEFAULT).state.is_holding = true;
    response.groups["www"].is_claimed = true;
    MemberReport {
        epoch: TERM,
        lease_remaining_ms: 161,
        served: [address(100)].into(),
        hold_changed_unix_ms: since_unix_ms,
        ..response
    }
}

fn without_haproxy(mut response: MemberReport) -> MemberReport {
    let reason = "a tracked process fails: no `haproxy` process is running (2 probes in a row)";
    let fault = item_fault("haproxy", reason);
    let node = &mut response.status;
    reason.clone_into(&mut node.unready);
    node.tracked[0] = TrackedItem {
        result: "failing".to_owned(),
        reason: "no haproxy process is running".to_owned(),
        since_unix_ms: FAILED_AT,
        ..node.tracked[0].clone()
    };
    response.warnings.push(fault.clone());
    response.set_mut(&SetName::DEFAULT).state.programs = Programs::Fail(fault);
    response
}

fn without_carrier(mut response: MemberReport) -> MemberReport {
    let fault = node_fault!(NoCarrier("www", "eth0"), "vips/www: eth0 has no carrier");
    response.groups["www"].fitness.unclaimable = Some(fault.clone());
    response.warnings.push(fault.clone());
    response.set_mut(&SetName::DEFAULT).state.ineligible = Some(fault);
    response
}

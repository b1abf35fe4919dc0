//! Tests each rule of ADR 0002 with positive and negative cases. Times are in milliseconds. The profile is the default:
//! P = 200, L = 170, and a heartbeat every 25.

mod adaptive;
mod campaigns;
mod holder;
mod properties;
mod voter;

use std::collections::BTreeSet;
use std::time::Duration;

use lvsmesh_core::lease::wire::RelinquishSender;
use lvsmesh_core::lease::{
    Effect, Effects, GateRequest, Input, Lease, LeaseConfig, Loss, Message, Phase, Profile,
    RaftView, Standing,
};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::Mono;

const ME: NodeId = NodeId(1);
const X: NodeId = NodeId(2);
const Y: NodeId = NodeId(3);

fn ms(at: u64) -> Mono {
    Mono(at * 1_000_000)
}

fn duration_ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// The node under test, with ID 1.
struct Node {
    lease: Lease,
}

impl Node {
    /// Returns a node that starts at time 0 in persisted term 4, with no earlier promises and no voters.
    fn without_voters() -> Self {
        let config = LeaseConfig::new(ME, Profile::Default.timing(), 4);
        Self { lease: Lease::new(config, Mono(0)) }
    }

    /// Returns an eligible director of rank 0 in a fleet with `voter_count` voters.
    fn director(voter_count: u64) -> Self {
        let mut node = Self::without_voters();
        node.step_at(0, voters_input(1..=voter_count));
        node.step_at(0, Input::Standing(Standing { eligible: true, rank: 0, witness: false }));
        node
    }

    /// Returns the leader of three voters. It won term 5 at 1000 and has sent one HOLD.
    fn leader() -> Self {
        let mut node = Self::director(3);
        let effects = node.step_at(1000, committed_leader_view(5));
        assert_eq!(
            effects,
            vec![
                send_effect(X, hold_message(5, 1, 1000)),
                send_effect(Y, hold_message(5, 1, 1000))
            ]
        );
        node
    }

    /// Returns the holder of three voters. It claimed the VIPs at 1001, and its lease expires at 1170.
    fn holder() -> Self {
        let mut node = Self::leader();
        assert_eq!(
            node.step_at(1001, datagram_from(X, ack(5, 1, 1000))),
            vec![Effect::Prepare { epoch: 5 }]
        );
        let claim = Effect::Claim { epoch: 5, until: ms(1170) };
        assert_eq!(node.step_at(1001, Input::TableReady { epoch: 5 }), vec![claim]);
        node
    }

    fn step_at(&mut self, at: u64, input: Input) -> Vec<Effect> {
        let mut out = Effects::new();
        self.lease.step(ms(at), input, &mut out);
        out.as_slice().to_vec()
    }
}

fn voters_input(ids: impl IntoIterator<Item = u64>) -> Input {
    Input::Voters(ids.into_iter().map(NodeId).collect::<BTreeSet<_>>())
}

fn raft_view(term: u64, leader: Option<NodeId>, settled: bool) -> Input {
    Input::Raft(RaftView { term, leader, settled })
}

fn committed_leader_view(term: u64) -> Input {
    raft_view(term, Some(ME), true)
}

fn uncommitted_view(term: u64, leader: Option<NodeId>) -> Input {
    raft_view(term, leader, false)
}

fn datagram_from(from: NodeId, message: Message) -> Input {
    Input::Datagram { from, message }
}

fn send_effect(to: NodeId, message: Message) -> Effect {
    Effect::Send { to, message }
}

fn hold_message(term: u64, seq: u64, stamp: u64) -> Message {
    let promise = duration_ms(200);
    Message::Hold { group: 0, epoch: term, term, seq, stamp: ms(stamp), promise, hint: None }
}

fn ack(term: u64, seq: u64, echo: u64) -> Message {
    let (echo, applied, eligible) = (ms(echo), 0, false);
    Message::Ack { group: 0, epoch: term, term, seq, echo, applied, eligible }
}

fn nack(epoch: u64, term: u64) -> Message {
    Message::Nack { group: 0, epoch, term }
}

fn relinquish(term: u64, last_seq: u64, successor: Option<NodeId>) -> Message {
    let by = RelinquishSender::Agent;
    Message::Relinquish { group: 0, epoch: term, term, last_seq, successor, by }
}

fn vote_gate_request(ticket: u64, candidate: NodeId, term: u64, binding: bool) -> Input {
    Input::Gate(GateRequest { ticket, candidate, term, binding })
}

fn vote_request(ticket: u64, candidate: NodeId, term: u64) -> Input {
    vote_gate_request(ticket, candidate, term, true)
}

fn pre_vote_request(ticket: u64, candidate: NodeId, term: u64) -> Input {
    vote_gate_request(ticket, candidate, term, false)
}

fn busy_message(term: u64, remaining: u64) -> Message {
    Message::Busy { group: 0, epoch: 0, term, remaining: duration_ms(remaining) }
}

fn is_single_ack(effects: &[Effect]) -> bool {
    matches!(effects, [Effect::Send { message: Message::Ack { .. }, .. }])
}

//! The status that each node reports of itself: this node's own, and the answers of the others.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use lvsmesh_core::model::{Member, NodeId, Role};
use lvsmesh_core::placement::{Door, Interfaces};
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_core::probing::Opinion;
use lvsmesh_core::ranking::{Fitness, Programs, disconnected};
use lvsmesh_core::state::State;
use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::convert::{Entry, decode_entry, encode_entry_at};
use lvsmesh_proto::internal::v1::{
    self as internal, Ends, HashedService, SelfRequest, SelfResponse,
};
use lvsmesh_proto::v1;
use nix::net::if_::{Interface, if_nameindex};
use tokio::task::JoinSet;

use super::context::Context;
use super::serving;
use crate::lease::{Tenure, Unleased};
use crate::node::keys::Keys;
use crate::raft::RaftStatus;
use crate::reconcile::NodeReport;
use crate::wire::channels::one_line;

/// Each member's status, or why it did not answer.
pub type Answers = BTreeMap<NodeId, Result<SelfResponse, String>>;

/// The members that answered.
pub(crate) fn heard(answers: &Answers) -> impl Iterator<Item = (NodeId, &SelfResponse)> {
    answers.iter().filter_map(|(id, answer)| Some((*id, answer.as_ref().ok()?)))
}

/// The node that says that it holds. Should there be several, one with a lease comes before others, and the newest tenure before older ones.
pub(crate) fn holder(answers: &Answers) -> Option<(NodeId, &SelfResponse)> {
    heard(answers)
        .filter(|(_, answer)| answer.holding)
        .max_by_key(|(_, answer)| (answer.unleased.is_empty(), answer.epoch))
}

/// The changes that the holder serves by and the log lacks.
pub(crate) fn uncommitted(answers: &Answers) -> impl Iterator<Item = Entry> {
    let holders = heard(answers).filter(|(_, answer)| answer.holding);
    holders.flat_map(|(_, answer)| &answer.uncommitted).filter_map(|it| decode_entry(it).ok())
}

impl Context {
    /// This node's status.
    #[must_use]
    pub fn own(&self) -> SelfResponse {
        let applied = self.raft.state.borrow().state.clone();
        let status = self.raft.status.borrow().clone();
        let report = self.report.borrow().clone();
        let tenure = *self.lease.tenure.borrow();
        let (holding, epoch) = match tenure {
            Tenure::None => (false, 0),
            Tenure::Preparing { epoch } => (false, epoch),
            Tenure::Holding { epoch } => (true, epoch),
        };
        let outlook = self.lease.outlook.borrow().clone();
        let unleased = outlook.unleased.filter(|_| holding);
        let tracked = self.tracked.borrow().clone();
        let log = self.raft.fault();
        let (checks, survival) =
            (self.observer.checks.borrow().clone(), self.survival.borrow().clone());
        let uncommitted = self.serving.net();
        let local = self.serving.is_local().then(|| serving::uncommitted(&uncommitted));
        let fitness = self.fitness();
        let unserved = unserved(&fitness, &report);
        let member = applied.member(self.identity.id);
        let unheard = self.listeners.unheard(&applied, self.identity.id);
        let unheard: Vec<String> = unheard.iter().map(door).collect();
        let node = v1::NodeStatus {
            reachable: true,
            revision: applied.revision(),
            converged: report.converged_on(&applied),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            warnings: [
                log.iter().map(|fault| failed_log(fault)).collect(),
                local.into_iter().collect(),
                unserved,
                report.warnings,
                tracked.warnings(),
                checks.warnings(),
                survival.warnings(&checks),
                self.copies(&applied),
                self.differences.to_vec(),
                self.ending(),
                deaf(&unheard),
                if status.leading { self.remarks.shown() } else { vec![] },
                self.undelivered.untold(),
                self.unpublished.unpublished(),
            ]
            .concat(),
            foreign: report.foreign.iter().map(listing).collect(),
            drift_repaired: report.drift_repaired,
            last_drift: report.last_drift,
            operations: report.operations,
            ..node_status(self.identity.id, &self.identity.name, member, &status)
        };
        SelfResponse {
            status: Some(node),
            holding,
            epoch,
            unleased: unleased.map(Unleased::name).unwrap_or_default().to_owned(),
            lease_remaining_ms: if holding { self.lease_remaining_ms() } else { 0 },
            promise_ms: millis(self.lease.counters.promise.get()),
            gated: outlook.gated.into_iter().collect(),
            ungated_reason: outlook
                .gate_faults
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join("; "),
            vips_attached: report.vips_attached.iter().map(ToString::to_string).collect(),
            hashed: report
                .hashed
                .iter()
                .map(|(service, &digest)| HashedService { service: service.to_string(), digest })
                .collect(),
            raft_term: status.term,
            raft_leader: status.leader.map_or(0, |id| id.0),
            eligible: report.ineligible.is_none() && log.is_none(),
            ineligible_reason: log.or(report.ineligible).unwrap_or_default(),
            commit: status.commit,
            applied: status.applied,
            incarnation: self.incarnation,
            failback: self.failback.shown(),
            level: LEVEL,
            source_commit: lvsmesh_proto::version::COMMIT.to_owned(),
            unix_ms: millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()),
            certificate: self.certificate(),
            page: self.door.as_ref().map(|door| door.origin.clone()).unwrap_or_default(),
            lease_keys: self.lease_ring.in_force(),
            ending: self.ends(),
            opinion: (!status.leading).then(|| (&*self.opinion.borrow()).into()),
            unheard,
            checks: checks.written(),
            refused: report.refused.iter().map(ToString::to_string).collect(),
            links: survival.links,
            missing_modules: survival.missing_modules,
            uncommitted: uncommitted
                .iter()
                .map(|command| encode_entry_at(0, command, "", 0, 0))
                .collect(),
            unadvertised: outlook.unadvertised.into_iter().collect(),
            fitness: Some(internal::Fitness {
                unclaimable: fitness.unclaimable.into_iter().collect(),
                connected: fitness.connected.into_iter().collect(),
                starting: fitness.programs == Programs::Unknown,
                log: fitness.log,
                failing: fitness.score.failing,
                priority: fitness.score.priority.map_or(0, u32::from),
                adjustment: fitness.score.adjustment,
                lowered: fitness.score.lowered,
            }),
            doubt: tracked.doubt().unwrap_or_default(),
            interfaces: member
                .filter(|own| own.is_director())
                .map_or_else(Vec::new, |_| interfaces(&self.config.interfaces)),
        }
    }

    /// What this node is ranked by.
    pub(crate) fn fitness(&self) -> Fitness {
        let tracked = self.tracked.borrow().clone();
        let leading = self.raft.status.borrow().leading;
        let unclaimable = self.report.borrow().unclaimable.clone();
        let connected = self.observer.connected.borrow().clone();
        let programs = match tracked.fault() {
            Some(fault) => Programs::Fail(fault),
            None if tracked.doubt().is_some() => Programs::Unknown,
            None => Programs::Pass,
        };
        let real_servers = if leading { Opinion::default() } else { self.opinion.borrow().clone() };
        let score = tracked.score(self.config.track.priority);
        Fitness { unclaimable, connected, programs, score, real_servers, log: self.raft.fault() }
    }

    /// Certificates that end soon.
    fn ending(&self) -> Vec<String> {
        let credentials = self.credentials.as_ref();
        credentials.and_then(|files| files.warning(SystemTime::now())).into_iter().collect()
    }

    /// The same, for the leader to tell everybody.
    fn ends(&self) -> Option<Ends> {
        let credentials = self.credentials.as_ref()?;
        let what = credentials.warning(SystemTime::now())?;
        let end_unix_ms = credentials.ending().at.saturating_mul(1000);
        Some(Ends { node: 0, end_unix_ms, what })
    }

    /// What this node's certificate says, whom the node trusts, and which authorities' keys it has.
    fn certificate(&self) -> Option<v1::NodeCertificate> {
        let shown = self.credentials.as_ref()?.shown();
        let issuers = self.keys.as_ref().map(Keys::issuers).unwrap_or_default();
        Some(v1::NodeCertificate {
            node: self.identity.name.clone(),
            keys: issuers.iter().map(|issuer| issuer.pin().to_string()).collect(),
            ..shown.written()
        })
    }

    /// One warning for each node whose identity a second machine also uses.
    fn copies(&self, state: &State) -> Vec<String> {
        let copied = self.roster.copied(Instant::now());
        let line = |(id, original): (NodeId, SocketAddr)| {
            let name =
                state.member(id).map_or_else(|| id.to_string(), |member| member.name.clone());
            format!(
                "a machine with a copy of the disk of node {name} is refused; the node itself runs at {original}"
            )
        };
        copied.into_iter().map(line).collect()
    }

    fn lease_remaining_ms(&self) -> u64 {
        millis(self.lease.remaining())
    }

    /// Asks every member for its status, all at once.
    pub async fn answers(&self) -> Answers {
        let members = self.raft.state.borrow().state.members().cloned().collect::<Vec<_>>();
        self.answers_of(members).await
    }

    /// Asks these members for their status, all at once.
    pub(crate) async fn answers_of(&self, members: impl IntoIterator<Item = Member>) -> Answers {
        let mut tasks = JoinSet::new();
        let mut answers = Answers::new();
        for member in members {
            if member.id == self.identity.id {
                answers.insert(member.id, Ok(self.own()));
                continue;
            }
            let context = self.clone();
            tasks.spawn(async move { (member.id, context.ask(&member).await) });
        }
        while let Some(answer) = tasks.join_next().await {
            match answer {
                Ok((id, answer)) => {
                    answers.insert(id, answer);
                }
                Err(error) => tracing::error!(%error, "asking a node for its status panicked"),
            }
        }
        // Standbys compare their health checks with the log, which may be behind the holder.
        let local = uncommitted(&answers).map(|entry| entry.command).collect::<Vec<_>>();
        for wire in answers.values_mut().flatten().filter_map(|answer| answer.opinion.as_mut()) {
            let mut opinion = Opinion::from(wire.clone());
            opinion.discount(&local);
            *wire = (&opinion).into();
        }
        answers
    }

    /// The node that says that it holds the VIPs.
    pub(crate) async fn holder(&self) -> Option<NodeId> {
        let answers = self.answers().await;
        answers
            .into_iter()
            .find_map(|(id, answer)| answer.is_ok_and(|said| said.holding).then_some(id))
    }

    /// Asks one member for its status.
    ///
    /// # Errors
    ///
    /// If it does not answer in time, in one line.
    pub async fn ask(&self, member: &Member) -> Result<SelfResponse, String> {
        if member.id == self.identity.id {
            return Ok(self.own());
        }
        let mut peer = self.channels.peer(member.grpc);
        match tokio::time::timeout(self.pace.answer, peer.self_(SelfRequest {})).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(one_line(&status)),
            Err(_) => Err(format!("no answer within {} ms", self.pace.answer.as_millis())),
        }
    }
}

/// What is known of a member without asking it.
pub(crate) fn node_status(
    id: NodeId,
    name: &str,
    member: Option<&Member>,
    status: &RaftStatus,
) -> v1::NodeStatus {
    let roles = member.map(|member| {
        member.roles.iter().map(|role| match role {
            Role::Director => "director".to_owned(),
            Role::RealServer => "realserver".to_owned(),
        })
    });
    let raft = match member {
        Some(member) if status.voters.contains(&id) && member.is_director() => "voter",
        Some(_) if status.voters.contains(&id) => "witness",
        Some(_) | None => "learner",
    };
    v1::NodeStatus {
        id: id.0,
        name: name.to_owned(),
        roles: roles.into_iter().flatten().collect(),
        raft: raft.to_owned(),
        addresses: member
            .iter()
            .flat_map(|member| &member.addresses)
            .map(ToString::to_string)
            .collect(),
        ..v1::NodeStatus::default()
    }
}

/// Warnings about VIP groups that this node could not serve, unless the report has them already.
fn unserved(fitness: &Fitness, report: &NodeReport) -> Vec<String> {
    let unclaimable = fitness.unclaimable.values();
    let unclaimable =
        unclaimable.filter(|why| report.ineligible.is_none() && !report.warnings.contains(why));
    let silent = fitness
        .connected
        .iter()
        .filter(|(group, connected)| !**connected && !fitness.unclaimable.contains_key(*group));
    unclaimable.cloned().chain(silent.map(|(group, _)| disconnected(group))).collect()
}

/// The warning that this node's log cannot be written.
fn failed_log(fault: &str) -> String {
    format!(
        "its log failed, so that it neither votes nor acknowledges until the disk recovers: {fault}"
    )
}

/// `tcp 192.0.2.9:25`, as an operator would name a service.
pub(crate) fn listing(key: &ServiceKey) -> String {
    match key {
        ServiceKey::Address { protocol, address, port } => {
            let protocol = format!("{protocol:?}").to_lowercase();
            format!("{protocol} {}", SocketAddr::new(*address, *port))
        }
        ServiceKey::Mark { ipv6: false, mark } => format!("fwmark {mark}"),
        ServiceKey::Mark { ipv6: true, mark } => format!("fwmark {mark} ipv6"),
    }
}

/// The same of an address and port where clients' packets arrive.
pub(crate) fn door(door: &Door) -> String {
    let Door { protocol, at } = *door;
    listing(&ServiceKey::Address { protocol, address: at.ip(), port: at.port() })
}

/// The warning that nothing listens where clients' packets arrive.
fn deaf(unheard: &[String]) -> Vec<String> {
    match unheard {
        [] => vec![],
        [first] => vec![format!("nothing listens on {first}, for which it is a real server")],
        [first, more @ ..] => vec![format!(
            "nothing listens on {first} and {} more, for which it is a real server",
            more.len()
        )],
    }
}

/// The interface names that a document can use on this machine; none if the kernel does not tell.
fn interfaces(names: &Interfaces) -> Vec<String> {
    let name = |one: &Interface| one.name().to_string_lossy().into_owned();
    let own: Vec<String> =
        if_nameindex().map(|all| all.iter().map(name).collect()).unwrap_or_default();
    let usable = own
        .iter()
        .chain(names.0.keys())
        .filter(|name| own.iter().any(|it| it == names.local(name)));
    usable.cloned().collect()
}

fn millis(span: Duration) -> u64 {
    span.as_millis().try_into().unwrap_or(u64::MAX)
}

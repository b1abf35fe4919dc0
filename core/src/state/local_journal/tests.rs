use std::net::SocketAddr;
use std::time::Duration;

use proptest::prelude::*;

use super::*;
use crate::command::{Apply, AuditRecord, Candidate, Drain, Override, Place, Verdict};
use crate::events::Kind;
use crate::model::{
    Check, CheckKind, Document, Mail, MailTls, NodeId, Pool, RealServer, Role, SetName, Vip,
};
use crate::pki::join_tokens::JoinTokens;
use crate::pki::operators::{Operator, OperatorRole};

fn server_addr(last_octet: u8) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, last_octet], 80))
}

fn health_command(last_octet: u8, is_up: bool) -> Command {
    let fault = (!is_up).then(|| "refused".into());
    Command::Health(vec![HealthChange {
        pool: "web".into(),
        real_server: server_addr(last_octet),
        fault,
    }])
}

fn up_command(last_octet: u8) -> Command {
    health_command(last_octet, true)
}

fn down_command(last_octet: u8) -> Command {
    health_command(last_octet, false)
}

fn undrain_command(last_octet: u8) -> Command {
    Command::Drain { places: vec![Place::at(server_addr(last_octet))], drain: None }
}

fn drain_command(last_octet: u8) -> Command {
    let drain = Drain {
        author: "ada".into(),
        unix_ms: 1,
        message: String::new(),
        for_reboot: false,
        closed: false,
    };
    Command::Drain { places: vec![Place::at(server_addr(last_octet))], drain: Some(drain) }
}

/// A holder without a quorum.
struct Holder {
    replicated: State,
    journal: Journal,
    view: State,
}

impl Holder {
    fn new() -> Self {
        let (name, roles) = ("lvs-1".into(), [Role::Director].into());
        let first = Candidate {
            name,
            roles,
            addresses: vec![server_addr(1).ip()],
            grpc: server_addr(1),
            lease: server_addr(1),
        };
        let real_servers =
            [3, 4, 5].map(|last| RealServer::new(server_addr(last).ip(), 80, 1)).to_vec();
        let mut document = Document::default();
        document.fleet.name = "web".into();
        document.fleet.notifications.mail = Some(Mail {
            to: vec!["ops@example.org".into()],
            from: "lb@example.org".into(),
            server: "192.0.2.9".into(),
            port: None,
            tls: MailTls::None,
            verify: true,
            user: None,
            password_file: None,
            helo: None,
            timeout: Duration::from_secs(10),
        });
        document.pools = vec![Pool {
            checks: vec![Check::new(CheckKind::Tcp)],
            ..Pool::new("web", real_servers)
        }];
        let (author, message) = (String::new(), String::new());
        let mut replicated = State::init("web", first);
        replicated.apply(
            1,
            Command::Apply(Apply {
                document,
                expected_revision: None,
                author,
                message,
                unix_ms: 0,
            }),
        );
        Self { view: replicated.clone(), replicated, journal: Journal::default() }
    }

    fn push(&mut self, command: Command) {
        self.journal.push(&self.replicated, &mut self.view, 7, command);
    }

    fn mark_events_sent(&mut self) {
        let upto = self.view.events().reported_state().last;
        self.push(Command::Observed(vec![Fact::Sent { target: "mail".into(), upto }]));
    }

    fn commit(&mut self, unix_ms: u64, command: Command) {
        self.replicated.apply_at(self.replicated.applied() + 1, unix_ms, command);
        self.view = self.journal.view(&self.replicated);
    }

    fn down_servers(&self) -> Vec<SocketAddr> {
        self.view.health_faults().map(|(_, address, _)| address).collect()
    }

    /// Returns the number of events not yet sent by mail.
    fn unsent_event_count(&self) -> u64 {
        let reported = self.view.events().reported_state();
        reported.last - reported.delivery_progress["mail"].done
    }
}

#[test]
fn local_view_stays_the_same_while_journal_commands_are_committed() {
    let mut holder = Holder::new();
    for command in
        [down_command(3), up_command(3), drain_command(5), down_command(4), down_command(3)]
    {
        holder.push(command);
        holder.mark_events_sent();
    }
    let events = holder.view.events().clone();
    while let Some(Pending { number, unix_ms, command, .. }) = holder.journal.first().cloned() {
        holder.commit(unix_ms, command);
        assert_eq!(
            (holder.down_servers(), holder.view.drains().count()),
            (vec![server_addr(3), server_addr(4)], 1)
        );
        assert_eq!(*holder.view.events(), events, "no event is lost or mailed twice");
        holder.journal.committed(number);
    }
    assert_eq!(holder.journal.view(&holder.replicated), holder.replicated);
    assert_eq!(*holder.replicated.events(), events);
}

#[test]
fn events_count_as_unsent_when_log_reuses_number_of_locally_sent_event() {
    let mut holder = Holder::new();
    holder.push(down_command(3));
    holder.mark_events_sent();
    assert_eq!(holder.unsent_event_count(), 0);
    holder.commit(9, down_command(4));
    assert_eq!(holder.unsent_event_count(), 2);
}

#[test]
fn compaction_keeps_net_effect_and_all_drains() {
    let mut holder = Holder::new();
    holder.push(drain_command(5));
    holder.push(down_command(4));
    for flap in 0..2 * MAX_COMMANDS {
        holder.push(health_command(3, flap % 2 == 1));
        holder.mark_events_sent();
        assert!(
            holder.journal.pending.len() <= MAX_COMMANDS && holder.unsent_event_count() == 0,
            "{flap}"
        );
    }
    assert_eq!(holder.journal.view(&holder.replicated), holder.view);
    assert_eq!(
        holder.journal.net_effect_commands(&holder.replicated, &holder.view),
        [drain_command(5), down_command(4)]
    );

    holder.journal.forget_observations();
    let view = holder.journal.view(&holder.replicated);
    assert_eq!((view.health_faults().count(), view.drains().count()), (0, 1));
}

fn audited(author: &str, command: Command) -> Command {
    let (from, what, request) = Default::default();
    Command::Audited {
        record: AuditRecord { author: author.into(), unix_ms: 1, from, what, request },
        command: Some(Box::new(command)),
    }
}

fn count_events(state: &State, kind: Kind) -> usize {
    state.events().all().filter(|event| event.kind == kind).count()
}

/// The last octet of a real server's address, and whether to change its override instead of its drain.
type Target = (u8, bool);

fn drain_or_override_command((last, overrides): Target, on: bool) -> Command {
    let (places, (author, message)) = (vec![Place::at(server_addr(last))], Default::default());
    let down = Override { verdict: Verdict::Down, author, message, unix_ms: 1, end_ms: None };
    match (overrides, on) {
        (true, _) => Command::Override { places, value: on.then_some(down) },
        (false, true) => drain_command(last),
        (false, false) => undrain_command(last),
    }
}

fn is_drained_or_overridden(state: &State, (last, overrides): Target) -> bool {
    let place = Place::at(server_addr(last));
    if overrides {
        state.overrides().any(|it| *it.0 == place)
    } else {
        state.drains().any(|it| *it.0 == place)
    }
}

#[test]
fn single_merge_commits_whole_journal() {
    let mut holder = Holder::new();
    for command in [down_command(3), drain_command(5), down_command(4), up_command(3)] {
        holder.push(command);
        holder.mark_events_sent();
    }
    let events = holder.view.events().clone();
    holder.commit(9, Command::Merge(holder.journal.merge()));
    assert_eq!((holder.journal.first(), holder.down_servers()), (None, vec![server_addr(4)]));
    assert_eq!(*holder.replicated.events(), events);
}

#[test]
fn merge_applies_only_net_effect_of_changes_whose_author_is_not_revoked() {
    let mut holder = Holder::new();
    let mut keys = JoinTokens::default();
    keys.record_key(NodeId(1), [1; 32]);
    holder.replicated = holder.replicated.with_join_tokens(keys);
    for (name, key) in [("ada", 2), ("bob", 3)] {
        let operator = Operator {
            name: name.into(),
            role: OperatorRole::Operator,
            key: [key; 32],
            end_ms: 99,
            author: String::new(),
            outgoing: false,
            ahead_by: None,
            start_ms: None,
            pools: None,
        };
        holder.commit(1, Command::AddOperator { operator, unix_ms: 1 });
    }
    for command in [
        drain_command(3),
        drain_command(4),
        drain_command(5),
        undrain_command(4),
        undrain_command(5),
    ] {
        holder.push(audited("operator/ada", command));
    }
    holder.push(audited("operator/bob", drain_command(4)));
    holder.push(audited("local/removed", drain_command(5)));
    holder.commit(8, Command::RevokeOperator { which: "bob".into() });
    holder.commit(9, Command::Merge(holder.journal.merge()));
    let state = &holder.replicated;
    assert_eq!(
        [3, 4, 5].map(|last| is_drained_or_overridden(state, (last, false))),
        [true, false, false]
    );
    assert_eq!(
        (count_events(state, Kind::LocalChangeDropped), count_events(state, Kind::PoolShort)),
        (2, 0)
    );
}

#[test]
fn drain_that_several_holders_journaled_is_not_reported_as_dropped() {
    let mut holder = Holder::new();
    let mut document = Document::clone(holder.replicated.document());
    let vip = Vip::new("db", "eth0", 7, vec![server_addr(100).ip()]);
    document.vips.push(Vip { failover_set: SetName::new("db"), ..vip });
    let (author, message) = (String::new(), String::new());
    let apply = Apply { document, expected_revision: None, author, message, unix_ms: 0 };
    holder.commit(1, Command::Apply(apply));
    let journal = |id, commands: Vec<Command>| {
        let (mut journal, mut view) = (Journal::new(id), holder.replicated.clone());
        for command in commands {
            journal.push(&holder.replicated, &mut view, 7, command);
        }
        Command::Merge(journal.merge())
    };
    let same = || vec![drain_command(3), drain_command(4), undrain_command(4)];
    let merges = [journal(1, same()), journal(2, same()), journal(3, vec![drain_command(4)])];
    let dropped = merges.map(|merge| {
        holder.commit(8, merge);
        count_events(&holder.replicated, Kind::LocalChangeDropped)
    });
    assert_eq!((dropped, holder.replicated.drains().count()), ([0, 0, 1], 1));
}

#[test]
fn local_drain_is_dropped_when_record_of_conflicting_change_was_evicted() {
    let mut holder = Holder::new();
    holder.push(drain_command(3));
    holder.commit(8, undrain_command(3));
    let places = (0..4096_u32).map(|n| Place::all_ports(n.to_be_bytes().into())).collect();
    holder.commit(8, Command::Drain { places, drain: None });
    assert_eq!(holder.replicated.parts().recent_changes.targets.len(), 4096);
    assert_eq!(holder.view.drains().count(), 0);
}

proptest! {
    /// Kernels are programmed from `log` and from the holder's local view. For each target, the test's model stores the
    /// committed value and the local values that no commit has superseded.
    #[test]
    fn kernels_get_only_net_effect_of_local_changes_that_no_commit_superseded(
        steps in prop::collection::vec((0..8_u8, (3..6_u8, any::<bool>()), any::<bool>()), 0..80),
    ) {
        let mut holder = Holder::new();
        let mut log = holder.replicated.clone();
        let mut committed = BTreeMap::<Target, bool>::new();
        let mut unseen: Vec<Target> = Vec::new();
        let mut local: Vec<(u64, Target, Option<bool>)> = Vec::new();
        let (mut sent, mut dropped) = (holder.journal.merge(), 0);
        let finish = [5, 6, 7].map(|action| (action, (3, false), false));
        for (action, target, on) in steps.into_iter().chain(finish) {
            match action {
                0..=2 => {
                    local.push((holder.journal.next_number(), target, (!unseen.contains(&target)).then_some(on)));
                    holder.push(drain_or_override_command(target, on));
                }
                3 | 4 => {
                    log.apply(log.applied() + 1, drain_or_override_command(target, on));
                    committed.insert(target, on);
                    unseen.push(target);
                    local.iter_mut().filter(|it| it.1 == target).for_each(|it| it.2 = None);
                }
                5 => sent = holder.journal.merge(),
                // The merge may arrive late, and more than once.
                6 => {
                    log.apply(log.applied() + 1, Command::Merge(sent.clone()));
                    let last = sent.changes.last().map_or(0, |it| it.number);
                    for (_, target, value) in local.extract_if(.., |it| it.0 <= last) {
                        committed.extend(value.map(|value| (target, value)));
                        dropped += usize::from(value.is_none());
                    }
                }
                _ => {
                    holder.replicated = log.clone();
                    holder.view = holder.journal.view(&log);
                    unseen.clear();
                }
            }
            for target in (3..6).flat_map(|last| [(last, false), (last, true)]) {
                let expected = committed.get(&target) == Some(&true);
                prop_assert_eq!(is_drained_or_overridden(&log, target), expected);
                if !unseen.contains(&target) {
                    let own = local.iter().rfind(|it| it.1 == target).and_then(|it| it.2);
                    prop_assert_eq!(is_drained_or_overridden(&holder.view, target), own.unwrap_or(expected));
                }
            }
        }
        prop_assert_eq!(holder.journal.first(), None);
        prop_assert_eq!(count_events(&log, Kind::LocalChangeDropped), dropped);
    }
}

fn discovery_command(status: SourceStatus, last_octet: u8) -> Command {
    let servers = vec![RealServer::new(server_addr(last_octet).ip(), 80, 1)];
    let found = crate::discovery::merge_discovery_result("web", Ok(servers), None);
    Command::Discovered(Discovered { status, ..found })
}

impl Holder {
    fn set_source(&mut self, path: &str) {
        let mut document = Document::clone(self.replicated.document());
        let file =
            crate::model::FileSource { path: path.to_owned(), interval: Duration::from_secs(1) };
        document.pools[0].source = PoolSource::Discovery(crate::model::Discovery::File(file));
        let (author, message) = Default::default();
        self.commit(
            0,
            Command::Apply(Apply {
                document,
                expected_revision: None,
                author,
                message,
                unix_ms: 0,
            }),
        );
    }

    fn discovered_server(&self) -> SocketAddr {
        self.view.discovered("web").unwrap().real_servers[0].socket_addr()
    }
}

#[test]
fn local_discovery_result_is_merged_unless_the_log_may_have_a_newer_one() {
    let stale = || SourceStatus::Stale("timeout".into());
    // The log has server 3, and the journal 4 and then 5. The returning log commits another result.
    for (is_discovering, status, committed, expected) in [
        (true, SourceStatus::Synced, 6, 5),
        (true, stale(), 6, 6),
        (false, SourceStatus::Synced, 6, 6),
        (false, stale(), 4, 5),
        (false, stale(), 3, 5),
    ] {
        let mut holder = Holder::new();
        holder.set_source("/a");
        holder.commit(0, discovery_command(SourceStatus::Synced, 3));
        holder.push(discovery_command(SourceStatus::Synced, 4));
        holder.push(discovery_command(status, 5));
        holder.journal.is_discovering = is_discovering;
        holder.commit(0, discovery_command(SourceStatus::Synced, committed));
        assert_eq!(holder.discovered_server(), server_addr(expected));
        holder.commit(0, Command::Merge(holder.journal.merge()));
        assert_eq!(
            (holder.discovered_server(), holder.journal.first()),
            (server_addr(expected), None)
        );
    }
}

#[test]
fn local_discovery_result_survives_compaction_but_not_a_change_of_the_source() {
    let mut holder = Holder::new();
    holder.set_source("/a");
    holder.journal.is_discovering = true;
    holder.push(discovery_command(SourceStatus::Synced, 9));
    (0..=MAX_COMMANDS).for_each(|count| holder.push(health_command(9, count % 2 == 1)));
    assert_eq!(
        (holder.discovered_server(), holder.down_servers()),
        (server_addr(9), vec![server_addr(9)])
    );
    holder.set_source("/b");
    assert_eq!(holder.discovered_server(), server_addr(3));
}

#[test]
fn isolated_holder_keeps_only_the_failures_that_its_partner_shares() {
    let mut holder = Holder::new();
    holder.commit(1, down_command(5));
    [3, 4].into_iter().for_each(|server| holder.push(down_command(server)));
    let servers =
        |octets: &[u8]| octets.iter().map(|it| ("web".to_owned(), server_addr(*it))).collect();
    let partner = [down_command(4), up_command(5)];
    let back = holder.journal.adopt_results(&holder.replicated, 8, &partner, &servers(&[3, 4, 5]));
    assert_eq!(back, Some(servers(&[3, 5])));
    holder.commit(9, Command::Merge(holder.journal.merge()));
    assert_eq!(holder.down_servers(), [server_addr(4)]);
    assert!(holder.view.events().all().all(|it| it.real_server != server_addr(3).to_string()));

    let isolated = [3, 4, 5].map(down_command);
    assert_eq!(
        holder.journal.adopt_results(&holder.replicated, 9, &isolated, &servers(&[4])),
        None
    );
}

#[test]
fn discovered_servers_are_adopted_with_their_health_and_a_failed_read_changes_nothing() {
    let result = |octets: &[u8]| {
        let servers = octets.iter().map(|it| RealServer::new(server_addr(*it).ip(), 80, 1));
        let found = crate::discovery::merge_discovery_result("web", Ok(servers.collect()), None);
        Command::Discovered(Discovered { status: SourceStatus::Stale("timeout".into()), ..found })
    };
    let mut holder = Holder::new();
    let mut document = Document::clone(holder.replicated.document());
    document.pools[0].source = PoolSource::Discovery(crate::model::Discovery::Push);
    document.pools[0].new_servers = crate::model::NewServers::Down;
    let (author, message) = Default::default();
    holder.commit(
        1,
        Command::Apply(Apply { document, expected_revision: None, author, message, unix_ms: 0 }),
    );
    let failed_read = result(&[3, 4, 5]);
    holder.push(failed_read.clone());

    let good = [result(&[6, 7]), down_command(7)];
    assert!(holder.journal.adopt_results(&holder.replicated, 8, &good, &[].into()).is_some());
    let doubted = [("web".to_owned(), server_addr(7))].into();
    assert_eq!(holder.journal.adopt_results(&holder.replicated, 9, &[failed_read], &doubted), None);
    holder.commit(9, Command::Merge(holder.journal.merge()));
    assert_eq!(holder.view.discovered("web").unwrap().real_servers.len(), 2);
    assert_eq!(holder.down_servers(), [server_addr(7)]);
}

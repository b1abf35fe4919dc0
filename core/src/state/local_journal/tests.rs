use std::net::SocketAddr;
use std::time::Duration;

use super::*;
use crate::command::{Apply, Candidate, Drain, Place};
use crate::model::{Check, CheckKind, Document, Mail, MailTls, Pool, RealServer, Role};

fn at(last: u8) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, last], 80))
}

fn health(last: u8, up: bool) -> Command {
    let fault = (!up).then(|| "refused".into());
    Command::Health(vec![HealthChange { pool: "web".into(), real_server: at(last), fault }])
}

fn drain(last: u8) -> Command {
    let drain =
        Drain { author: "ada".into(), unix_ms: 1, message: String::new(), for_reboot: false };
    Command::Drain { places: vec![Place::at(at(last))], drain: Some(drain) }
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
        let first =
            Candidate { name, roles, addresses: vec![at(1).ip()], grpc: at(1), lease: at(1) };
        let real_servers = [3, 4, 5].map(|last| RealServer::new(at(last).ip(), 80, 1)).to_vec();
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

    fn notify(&mut self) {
        let upto = self.view.events().known().last;
        self.push(Command::Seen(vec![Fact::Sent { target: "mail".into(), upto }]));
    }

    fn commit(&mut self, unix_ms: u64, command: Command) {
        self.replicated.apply_at(self.replicated.applied() + 1, unix_ms, command);
        self.view = self.journal.view(&self.replicated);
    }

    fn down(&self) -> Vec<SocketAddr> {
        self.view.faults().map(|(_, at, _)| at).collect()
    }

    /// Events that no mail has reported.
    fn unsent(&self) -> u64 {
        let known = self.view.events().known();
        known.last - known.told["mail"].done
    }
}

#[test]
fn the_view_does_not_change_while_the_log_catches_up() {
    let mut holder = Holder::new();
    for command in [health(3, false), health(3, true), drain(5), health(4, false), health(3, false)]
    {
        holder.push(command);
        holder.notify();
    }
    let events = holder.view.events().clone();
    while let Some(Pending { number, unix_ms, command, .. }) = holder.journal.first().cloned() {
        holder.commit(unix_ms, command);
        assert_eq!((holder.down(), holder.view.drains().count()), (vec![at(3), at(4)], 1));
        assert_eq!(*holder.view.events(), events, "no event is lost or mailed twice");
        holder.journal.committed(number);
    }
    assert_eq!(holder.journal.view(&holder.replicated), holder.replicated);
    assert_eq!(*holder.replicated.events(), events);
}

#[test]
fn an_event_that_the_log_puts_first_is_not_taken_for_sent() {
    let mut holder = Holder::new();
    holder.push(health(3, false));
    holder.notify();
    assert_eq!(holder.unsent(), 0);
    holder.commit(9, health(4, false));
    assert_eq!(holder.unsent(), 2);
}

#[test]
fn a_long_outage_keeps_the_net_effect_and_every_drain() {
    let mut holder = Holder::new();
    holder.push(drain(5));
    holder.push(health(4, false));
    for flap in 0..2 * LIMIT {
        holder.push(health(3, flap % 2 == 1));
        holder.notify();
        assert!(holder.journal.pending.len() <= LIMIT && holder.unsent() == 0, "{flap}");
    }
    assert_eq!(holder.journal.view(&holder.replicated), holder.view);
    assert_eq!(holder.journal.net(&holder.replicated, &holder.view), [drain(5), health(4, false)]);

    holder.journal.forget_observations();
    let view = holder.journal.view(&holder.replicated);
    assert_eq!((view.faults().count(), view.drains().count()), (0, 1));
}

//! Computes the notify calls for services that a stopping agent reports as down, as keepalived does with `omega`.
//!
//! The services are given by their names in keepalived's notation, such as `[192.0.2.1]:tcp:80`.

use super::NotifiedRealServers;
use crate::kernel_diff::ServiceKey;
use crate::kernel_target::{
    Quorum, RealServerAvailability, quorums, real_server_availability, service_keys,
};
use crate::model::{NewServers, PoolIndex, RealServer, VipIndex};
use crate::state::State;

/// The arguments of the notify calls that a stopping agent makes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StopNotices {
    /// One call for each service, even if it is down already.
    pub services: Vec<[String; 3]>,
    /// One call for each of their real servers that was not last reported as down.
    pub real_servers: Vec<[String; 4]>,
}

fn is_listed(services: &[String], key: &ServiceKey) -> bool {
    services.contains(&key.keepalived_name())
}

/// Returns the calls that report `services` and their real servers as down.
#[must_use]
pub fn notices_at_stop(
    state: &State,
    services: &[String],
    mut notified: NotifiedRealServers,
) -> StopNotices {
    if services.is_empty() {
        return StopNotices::default();
    }
    let mut real_servers = real_server_availability(state);
    real_servers.retain(|it| is_listed(services, &it.service));
    for real_server in &mut real_servers {
        real_server.up = false;
    }
    let changes = notified.pending_changes(real_servers);
    let listed = quorums(state).into_iter().filter(|it| is_listed(services, &it.service));
    StopNotices {
        services: listed.map(|it| Quorum { up: false, ..it }.arguments()).collect(),
        real_servers: changes.iter().map(RealServerAvailability::arguments).collect(),
    }
}

/// Records the checked real servers of `services` as down if their pool has `new_servers: down`. A starting agent then
/// reports the healthy ones as up, as keepalived does with `alpha`, which undoes the calls of the last stop.
pub fn start_as_down(state: &State, services: &[String], notified: &mut NotifiedRealServers) {
    if services.is_empty() {
        return;
    }
    let document = state.document();
    let (groups, pools) = (VipIndex::new(document), PoolIndex::new(document));
    for service in &document.services {
        let (Some(vip), Some(pool)) = (groups.get(&service.vip), pools.get(&service.pool)) else {
            continue;
        };
        let starts_down = |real_server| {
            pool.new_servers == NewServers::Down
                && pool.checks.iter().any(|check| check.is_for(real_server))
        };
        for key in service_keys(service, vip).into_iter().filter(|key| is_listed(services, key)) {
            let real_servers = state.real_servers(pool).iter().map(RealServer::socket_addr);
            for real_server in real_servers.filter(|it| starts_down(*it)) {
                let down = RealServerAvailability { service: key, real_server, up: false };
                notified.mark_notified(&down);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::command::{Apply, Candidate, Command};
    use crate::model::{Check, CheckKind, Document, Fleet, Pool, Role, Service, Vip};

    const WEB: &str = "[192.0.2.100]:tcp:80";

    /// Returns a state with services on ports 80 and 81, each with the real servers .3 and .4.
    fn state_with_two_services(new_servers: NewServers) -> State {
        let pool = |name: &str, port: u16| {
            let real_servers =
                [3, 4].map(|last| RealServer::new([192, 0, 2, last].into(), port, 1));
            let checks = vec![Check::new(CheckKind::Tcp)];
            Pool { checks, new_servers, ..Pool::new(name, real_servers.to_vec()) }
        };
        let document = Document {
            fleet: Fleet { name: "blue".into(), ..Fleet::default() },
            vips: vec![Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()])],
            pools: vec![pool("web", 80), pool("other", 81)],
            services: vec![
                Service::new("web", "web", 80, "web"),
                Service::new("other", "web", 81, "other"),
            ],
        };
        let grpc = SocketAddr::from(([192, 0, 2, 1], 7400));
        let director = Candidate {
            name: "lvs-1".into(),
            roles: [Role::Director].into(),
            addresses: vec![grpc.ip()],
            grpc,
            lease: SocketAddr::new(grpc.ip(), 7401),
        };
        let mut state = State::init("blue", director);
        let apply = Apply {
            document,
            expected_revision: None,
            author: "operator/ann".into(),
            message: String::new(),
            unix_ms: 0,
        };
        let outcome = state.apply(1, Command::Apply(apply));
        assert_eq!(state.document().services.len(), 2, "{outcome:?}");
        state
    }

    #[test]
    fn stop_reports_listed_services_and_their_real_servers_that_were_up() {
        let state = state_with_two_services(NewServers::Up);
        let mut notified = NotifiedRealServers::default();
        let first = real_server_availability(&state)[0];
        notified.mark_notified(&RealServerAvailability { up: false, ..first });
        let notices = notices_at_stop(&state, &[WEB.to_owned(), "FWM 8".to_owned()], notified);
        assert_eq!(notices.services, [["VS", WEB, "DOWN"]]);
        assert_eq!(notices.real_servers, [["RS", "[192.0.2.4]:tcp:80", WEB, "DOWN"]]);
    }

    #[test]
    fn start_reports_real_servers_as_up_only_if_new_servers_start_down() {
        for (new_servers, expected_ports) in
            [(NewServers::Up, vec![]), (NewServers::Down, vec![80, 80])]
        {
            let state = state_with_two_services(new_servers);
            let mut notified = NotifiedRealServers::default();
            start_as_down(&state, &[WEB.to_owned()], &mut notified);
            let all_up = real_server_availability(&state)
                .into_iter()
                .map(|it| RealServerAvailability { up: true, ..it });
            let changes = notified.pending_changes(all_up.collect());
            let ports: Vec<u16> = changes.iter().map(|it| it.real_server.port()).collect();
            assert_eq!(ports, expected_ports, "{new_servers:?}");
        }
    }
}

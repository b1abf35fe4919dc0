//! Active alerts, represented by the events that reported them.

use std::collections::BTreeMap;

use super::State;
use super::derive_events::{director_drain_event, drain_event, holder_event};
use super::route_reports::route_event_kind;
use crate::events::{Event, Kind};
use crate::health::Unhealthy;
use crate::model::NodeId;

impl State {
    /// Returns one event for each ongoing failure or drain. An event has a timestamp only while the event log contains
    /// it.
    #[must_use]
    pub fn active_alerts(&self) -> Vec<Event> {
        let key = |it: &Event, target: &str| {
            let subject: [&str; 6] =
                [&it.node, &it.pool, &it.real_server, &it.service, &it.failover_set, target];
            (it.kind, subject.map(str::to_owned))
        };
        let logged: BTreeMap<_, &Event> = self
            .events()
            .all()
            .flat_map(|event| {
                event.target.split(", ").map(move |target| (key(event, target), event))
            })
            .collect();
        let with_logged_details = |alert: Event| match logged.get(&key(&alert, &alert.target)) {
            Some(&event) => Event { target: alert.target, ..event.clone() },
            None => alert,
        };
        self.fleet_alerts().into_iter().chain(self.pool_alerts()).map(with_logged_details).collect()
    }

    fn fleet_alerts(&self) -> Vec<Event> {
        let reported = self.events().reported_state();
        let node_event = |id: NodeId, kind: Kind| {
            Some(Event { node: self.member(id)?.name.clone(), ..Event::new(kind) })
        };
        let unheld =
            self.document().failover_sets().into_iter().filter(|set| reported.is_unheld(set));
        let mut alerts: Vec<Event> =
            unheld.map(|set| holder_event(Kind::VipsLost, set, self.document())).collect();
        for (director, drain) in &self.routes().drains {
            let is_member = self.member_by_name(director).is_some();
            alerts.extend(is_member.then(|| director_drain_event(director, Some(drain))));
        }
        let expendable = self.expendable_nodes();
        let lost = reported.silent.iter().filter(|id| !expendable.contains(id));
        alerts.extend(lost.filter_map(|id| node_event(*id, Kind::NodeLost)));
        alerts.extend(
            reported.differing.iter().filter_map(|id| node_event(*id, Kind::DirectorsDisagree)),
        );
        alerts.extend(
            reported.failing.iter().map(|partner| partner.clone().into_event(Some(String::new()))),
        );
        let unready = self.readiness.iter().filter(|it| it.fault.is_some());
        alerts.extend(unready.filter_map(|it| node_event(it.node, Kind::RealServerDown)));
        for vip in self.document().routed() {
            let route = |node: &String| {
                let kind = route_event_kind(self.routes().get(&vip.name, node)?.route.effective());
                Some(Event { node: node.clone(), target: vip.name.clone(), ..Event::new(kind) })
            };
            let routes = self
                .members()
                .filter(|it| vip.routed.includes(it))
                .filter_map(|it| route(&it.name));
            alerts.extend(routes.filter(|it| it.kind != Kind::RouteReady));
        }
        alerts
    }

    fn pool_alerts(&self) -> Vec<Event> {
        let mut alerts = Vec::new();
        for pool in &self.document().pools {
            let pool_event = |kind: Kind| Event { pool: pool.name.clone(), ..Event::new(kind) };
            let is_below_quorum =
                self.events().reported_state().pools.get(&pool.name) == Some(&false);
            alerts.extend(is_below_quorum.then(|| pool_event(Kind::PoolShort)));
            for address in self.real_servers(pool).iter().map(crate::model::RealServer::socket_addr)
            {
                if self.rules().ignores_removed_servers
                    && self.removal(&pool.name, address).is_some()
                {
                    continue;
                }
                let fault =
                    self.fault(&pool.name, address).filter(|it| **it != Unhealthy::Unprobed);
                alerts.extend(fault.map(|fault_reason| Event {
                    real_server: address.to_string(),
                    reason: fault_reason.to_string(),
                    ..pool_event(Kind::RealServerDown)
                }));
            }
        }
        let unmatched = self.unmatched_places();
        let drains = self.drains().filter(|(place, _)| !unmatched.contains(place));
        // A real server has one alert, however many authors have drained it.
        let drains: BTreeMap<_, _> = drains.collect();
        alerts.extend(drains.into_iter().map(|(place, drain)| Event {
            author: String::new(),
            message: String::new(),
            ..drain_event(place, Some(drain))
        }));
        alerts
    }
}

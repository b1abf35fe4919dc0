//! What is wrong now, as the events that reported it.

use std::collections::BTreeMap;

use super::State;
use super::route_reports::kind;
use crate::events::{Event, Kind};
use crate::health::Unhealthy;
use crate::model::NodeId;

impl State {
    /// One event for each failure or drain that has not ended. It has a time only while the event log remembers it.
    #[must_use]
    pub fn active_alerts(&self) -> Vec<Event> {
        let key = |it: &Event, target: &str| {
            (it.kind, [&it.node, &it.pool, &it.real_server, &it.service, target].map(str::to_owned))
        };
        let logged: BTreeMap<_, &Event> = self
            .events()
            .all()
            .flat_map(|event| {
                event.target.split(", ").map(move |target| (key(event, target), event))
            })
            .collect();
        let complete = |alert: Event| match logged.get(&key(&alert, &alert.target)) {
            Some(&event) => Event { target: alert.target, ..event.clone() },
            None => alert,
        };
        self.fleet_alerts().into_iter().chain(self.pool_alerts()).map(complete).collect()
    }

    fn fleet_alerts(&self) -> Vec<Event> {
        let known = self.events().known();
        let about = |id: NodeId, kind: Kind| {
            Some(Event { node: self.member(id)?.name.clone(), ..Event::new(kind) })
        };
        let unheld = known.unheld && self.document().held().next().is_some();
        let mut alerts = Vec::from_iter(unheld.then(|| Event::new(Kind::VipsLost)));
        alerts.extend(known.silent.iter().filter_map(|id| about(*id, Kind::NodeLost)));
        alerts.extend(known.differing.iter().filter_map(|id| about(*id, Kind::DirectorsDisagree)));
        alerts
            .extend(known.failing.iter().map(|partner| partner.clone().event(Some(String::new()))));
        let unready = self.readiness.iter().filter(|it| it.fault.is_some());
        alerts.extend(unready.filter_map(|it| about(it.node, Kind::RealServerDown)));
        for vip in self.document().routed() {
            let route = |node: &String| {
                let kind = kind(self.routes().of(&vip.name, node)?.route.effective());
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
            let about = |kind: Kind| Event { pool: pool.name.clone(), ..Event::new(kind) };
            let short = self.events().known().pools.get(&pool.name) == Some(&false);
            alerts.extend(short.then(|| about(Kind::PoolShort)));
            for at in self.real_servers(pool).iter().map(crate::model::RealServer::socket_addr) {
                let fault = self.fault(&pool.name, at).filter(|it| **it != Unhealthy::Unprobed);
                alerts.extend(fault.map(|why| Event {
                    real_server: at.to_string(),
                    reason: why.to_string(),
                    ..about(Kind::RealServerDown)
                }));
            }
        }
        alerts.extend(self.drains().map(|(place, drain)| Event {
            real_server: place.real_server(),
            service: place.service.clone().unwrap_or_default(),
            reason: drain.to_string(),
            ..Event::new(Kind::Drained)
        }));
        alerts
    }
}

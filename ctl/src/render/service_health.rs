//! A service's health verdict. Agents before 0.2.0 send none, so only this module derives one from their counts.

use std::fmt;

use lvsmesh_core::service_health::{Level, Reason as Why};
use lvsmesh_proto::internal::status::RealServerState;
use lvsmesh_proto::v1::{RealServerStatus, ServiceStatus, VipStatus};

#[derive(Debug)]
pub(crate) struct ServiceHealth {
    pub(crate) severity: Level,
    most_severe_reason: Option<String>,
}

impl ServiceHealth {
    pub(crate) fn for_service(service: &ServiceStatus, vips: &[VipStatus]) -> Self {
        if service.verdict.is_empty() {
            return Self::derive_for_older_agent(service, vips);
        }
        let level = Level::ALL.into_iter().find(|level| level.name() == service.verdict);
        Self {
            severity: level.unwrap_or(Level::Unknown),
            most_severe_reason: service.reasons.first().map(|it| it.message.clone()),
        }
    }

    fn derive_for_older_agent(service: &ServiceStatus, vips: &[VipStatus]) -> Self {
        let sorry = service.sorry.iter().find(|sorry| !sorry.reason.is_empty());
        let sorry =
            sorry.map(|it| Why::Sorry { pool: it.pool.clone(), because: it.reason.clone() });
        let down = service.real_servers.iter().filter(|it| !is_in_intended_state(it)).count();
        let reason = vips
            .iter()
            .any(|vip| vip.holder.is_empty())
            .then_some(Why::NoHolder)
            .or(sorry)
            .or((service.ready == 0).then_some(Why::NoRealServer))
            .or((down > 0)
                .then_some(Why::RealServersDown { down, total: service.real_servers.len() }));
        Self {
            severity: reason.as_ref().map_or(Level::Serving, Why::level),
            most_severe_reason: reason.map(|it| it.to_string()),
        }
    }

    pub(crate) fn may_be_down(&self) -> bool {
        self.severity >= Level::Unknown
    }
}

impl fmt::Display for ServiceHealth {
    /// Formats as `LEVEL: REASON`, such as `down: no director holds the VIP`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.severity.name())?;
        self.most_severe_reason.iter().try_for_each(|reason| write!(f, ": {reason}"))
    }
}

/// Whether the real server's state is intended by the document or an operator, rather than caused by a failure.
pub(crate) fn is_in_intended_state(real_server: &RealServerStatus) -> bool {
    real_server.intended.unwrap_or(
        (real_server.serving || real_server.reason.is_empty())
            && real_server.serving_state() != Some(RealServerState::Down),
    )
}

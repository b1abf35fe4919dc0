//! A service's verdict, as the agent sent it. An agent before 0.2.0 sends none; its counts stand in here and nowhere else.

use std::fmt;

use lvsmesh_core::service_health::{Level, Reason as Why};
use lvsmesh_proto::v1::{RealServerStatus, ServiceStatus, VipStatus};

#[derive(Debug)]
pub(crate) struct Verdict {
    pub(crate) level: Level,
    /// The worst reason.
    why: Option<String>,
}

impl Verdict {
    pub(crate) fn of(service: &ServiceStatus, vips: &[VipStatus]) -> Self {
        if service.verdict.is_empty() {
            return Self::counted(service, vips);
        }
        let level = Level::ALL.into_iter().find(|level| level.name() == service.verdict);
        Self {
            level: level.unwrap_or(Level::Unknown),
            why: service.reasons.first().map(|it| it.message.clone()),
        }
    }

    fn counted(service: &ServiceStatus, vips: &[VipStatus]) -> Self {
        let sorry = service.sorry.iter().find(|sorry| !sorry.reason.is_empty());
        let sorry =
            sorry.map(|it| Why::Sorry { pool: it.pool.clone(), because: it.reason.clone() });
        let down = service.real_servers.iter().filter(|it| !is_intended(it)).count();
        let reason = vips
            .iter()
            .any(|vip| vip.holder.is_empty())
            .then_some(Why::NoHolder)
            .or(sorry)
            .or((service.ready == 0).then_some(Why::NoRealServer))
            .or((down > 0)
                .then_some(Why::RealServersDown { down, total: service.real_servers.len() }));
        Self {
            level: reason.as_ref().map_or(Level::Serving, Why::level),
            why: reason.map(|it| it.to_string()),
        }
    }

    /// Whether clients fail, or may.
    pub(crate) fn is_alarm(&self) -> bool {
        self.level >= Level::Unknown
    }
}

impl fmt::Display for Verdict {
    /// `down: nobody holds the VIP`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.level.name())?;
        self.why.iter().try_for_each(|why| write!(f, ": {why}"))
    }
}

/// Whether an operator or the document wants it as it is.
pub(crate) fn is_intended(real_server: &RealServerStatus) -> bool {
    real_server.intended.unwrap_or(
        (real_server.serving || real_server.reason.is_empty()) && real_server.state != "down",
    )
}

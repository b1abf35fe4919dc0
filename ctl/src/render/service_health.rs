//! A service's health verdict.

use std::fmt;

use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_proto::v1::ServiceStatus;

#[derive(Debug)]
pub(crate) struct ServiceHealth {
    pub(crate) severity: Level,
    most_severe_reason: Option<String>,
}

impl ServiceHealth {
    pub(crate) fn for_service(service: &ServiceStatus) -> Self {
        let level = Level::ALL.into_iter().find(|level| level.name() == service.verdict);
        Self {
            severity: level.unwrap_or(Level::Unknown),
            most_severe_reason: service.reasons.first().map(|it| it.message.clone()),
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

//! What a holder knows about one standby's copy.

use std::sync::Arc;
use std::time::{Duration, Instant};

use lvsmesh_core::kernel_target::copy_roles::Obstacle;
use lvsmesh_core::model::NodeId;
use lvsmesh_proto::internal::status::CopyState;
use lvsmesh_proto::internal::v1 as wire;

use super::link::Link;

/// A standby that has lacked connections for this long is reported in the status.
const LASTING_TIME: Duration = Duration::from_secs(20);

/// Why a standby lacks connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Shortfall {
    /// The standby does not answer, or its agent has just started.
    Absent(String),
    /// Nothing is wrong, but it cannot get them.
    ByDesign(String),
    Failed(String),
}

impl Shortfall {
    /// Describes an obstacle of the director that is called `name`.
    pub(super) fn of_obstacle(name: &str, obstacle: &Obstacle) -> Self {
        let reason = obstacle.describe(name);
        match obstacle {
            Obstacle::NotReady | Obstacle::Stopping => Self::Absent(reason),
            Obstacle::NoIpvs
            | Obstacle::MixedFamilies(_)
            | Obstacle::OtherSyncDaemon
            | Obstacle::OtherVrrpDaemon
            | Obstacle::SharedTable => Self::ByDesign(reason),
            Obstacle::Unguarded(_) | Obstacle::NoDaemons => Self::Failed(reason),
        }
    }

    pub(super) fn reason(&self) -> &str {
        let (Self::Absent(reason) | Self::ByDesign(reason) | Self::Failed(reason)) = self;
        reason
    }
}

#[derive(Clone, Debug)]
pub(super) struct StandbyState {
    /// Since when the standby lacks connections. `None` while it is complete.
    lacking_since: Option<Instant>,
    /// `None` while it is complete, or a copy is making progress.
    shortfall: Option<Shortfall>,
    /// What a complete standby does not get.
    exception: String,
    pub(super) link: Option<Arc<Link>>,
}

impl Default for StandbyState {
    fn default() -> Self {
        let lacking_since = Some(Instant::now());
        Self { lacking_since, shortfall: None, exception: String::new(), link: None }
    }
}

impl StandbyState {
    pub(super) const fn state(&self) -> CopyState {
        match (&self.lacking_since, &self.shortfall) {
            (None, _) => CopyState::Complete,
            (Some(_), None) => CopyState::Copying,
            (Some(_), Some(Shortfall::ByDesign(_))) => CopyState::Unavailable,
            (Some(_), Some(Shortfall::Absent(_) | Shortfall::Failed(_))) => CopyState::Incomplete,
        }
    }

    /// Whether the standby is complete, and leaves nothing out.
    pub(super) const fn has_everything(&self) -> bool {
        self.lacking_since.is_none() && self.exception.is_empty()
    }

    /// Whether waiting a few seconds may make the standby complete.
    pub(super) const fn may_catch_up(&self) -> bool {
        self.lacking_since.is_some() && matches!(self.shortfall, None | Some(Shortfall::Absent(_)))
    }

    /// Notes that a copy begins which the standby needs. After a failure, it counts as progress only once it succeeds,
    /// so that nothing waits for it for ever.
    pub(super) fn set_copying(&mut self) {
        self.lacking_since.get_or_insert_with(Instant::now);
        self.shortfall.take_if(|it| !matches!(it, Shortfall::Failed(_)));
    }

    pub(super) fn set_complete(&mut self, exception: String) {
        (self.lacking_since, self.shortfall, self.exception) = (None, None, exception);
    }

    pub(super) fn set_shortfall(&mut self, shortfall: Shortfall) {
        self.lacking_since.get_or_insert_with(Instant::now);
        self.shortfall = Some(shortfall);
    }

    pub(super) fn to_wire(&self, node: NodeId) -> wire::StandbyCopy {
        let reason = match self.lacking_since {
            None => &self.exception,
            Some(_) => self.shortfall.as_ref().map_or("", Shortfall::reason),
        };
        wire::StandbyCopy {
            node: node.0,
            state: self.state().name().to_owned(),
            reason: reason.to_owned(),
            is_lasting: self.lacking_since.is_some_and(|it| it.elapsed() >= LASTING_TIME),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_after_a_failure_is_not_waited_for_but_one_after_a_restart_is() {
        let mut standby = StandbyState::default();
        standby.set_shortfall(Shortfall::Failed("too large".into()));
        standby.set_copying();
        assert_eq!((standby.state(), standby.may_catch_up()), (CopyState::Incomplete, false));

        standby.set_shortfall(Shortfall::Absent("refused".into()));
        standby.set_copying();
        assert_eq!((standby.state(), standby.may_catch_up()), (CopyState::Copying, true));

        standby.set_complete(String::new());
        assert_eq!((standby.state(), standby.may_catch_up()), (CopyState::Complete, false));
    }
}

//! What a director reports about its route to a routed VIP group.

/// How a director announces a VIP group; the best last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Announcement {
    /// Not at all.
    #[default]
    Withdrawn,
    /// As a last resort: the router uses it only if no director is ready.
    Spare,
    /// With the best metric.
    Ready,
}

impl Announcement {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Withdrawn, Self::Spare, Self::Ready];

    /// The word for it, which stays.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Withdrawn => "withdrawn",
            Self::Spare => "spare",
            Self::Ready => "ready",
        }
    }
}

/// Whether the routing daemon passes the announcement on to a router.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Export {
    /// `agent.toml` names no daemon, or the announcement is too new to tell.
    #[default]
    Unchecked,
    /// The daemon's control socket cannot be read.
    Unknown,
    /// At least one established session exports it.
    Yes,
    /// None does.
    No,
}

impl Export {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Unchecked, Self::Unknown, Self::Yes, Self::No];

    /// The word for it, which stays.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unchecked => "unchecked",
            Self::Unknown => "unknown",
            Self::Yes => "yes",
            Self::No => "no",
        }
    }
}

/// One director's route to one VIP group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// What the agent has put on its devices.
    pub announcement: Announcement,
    /// What the routing daemon makes of it.
    pub export: Export,
}

impl Route {
    /// The announcement as a router receives it.
    #[must_use]
    pub fn effective(self) -> Announcement {
        if self.export == Export::No { Announcement::Withdrawn } else { self.announcement }
    }

    /// Whether it can be relied on to take over another director's traffic.
    #[must_use]
    pub fn is_dependable(self) -> bool {
        self.effective() == Announcement::Ready && self.export != Export::Unknown
    }
}

/// A director's report about one VIP group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteReport {
    /// Name of the group.
    pub group: String,
    /// The director's route.
    pub route: Route,
    /// Why it is not ready, in one line; empty if it is.
    pub reason: String,
}

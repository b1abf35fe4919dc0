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
    /// No session exports its IPv6 addresses.
    OnlyIpv4,
    /// No session exports its IPv4 addresses.
    OnlyIpv6,
}

impl Export {
    /// All of them.
    pub const ALL: [Self; 6] =
        [Self::Unchecked, Self::Unknown, Self::Yes, Self::No, Self::OnlyIpv4, Self::OnlyIpv6];

    /// Of a group with addresses of both families.
    #[must_use]
    pub const fn of_both(ipv4: Self, ipv6: Self) -> Self {
        match (ipv4, ipv6) {
            (Self::Yes, Self::No) => Self::OnlyIpv4,
            (Self::No, Self::Yes) => Self::OnlyIpv6,
            (Self::No, _) | (_, Self::No) => Self::No,
            (Self::Yes, other) | (other, _) => other,
        }
    }

    /// What is known not to be exported.
    #[must_use]
    pub const fn failure(self) -> Option<&'static str> {
        match self {
            Self::No => Some("no BGP session exports its route"),
            Self::OnlyIpv4 => {
                Some("no BGP session exports its IPv6 addresses; IPv4 is still announced")
            }
            Self::OnlyIpv6 => {
                Some("no BGP session exports its IPv4 addresses; IPv6 is still announced")
            }
            Self::Unchecked | Self::Unknown | Self::Yes => None,
        }
    }

    /// The word for it, which stays.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unchecked => "unchecked",
            Self::Unknown => "unknown",
            Self::Yes => "yes",
            Self::No => "no",
            Self::OnlyIpv4 => "ipv4-only",
            Self::OnlyIpv6 => "ipv6-only",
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
    /// For the addresses of one family.
    #[must_use]
    pub const fn of_family(self, ipv6: bool) -> Self {
        let export = match (self.export, ipv6) {
            (Export::OnlyIpv4, false) | (Export::OnlyIpv6, true) => Export::Yes,
            (Export::OnlyIpv4 | Export::OnlyIpv6, _) => Export::No,
            (both, _) => both,
        };
        Self { export, ..self }
    }

    /// The announcement that is sent to a router, in the better of its address families.
    #[must_use]
    pub fn best(self) -> Announcement {
        self.of_family(false).effective().max(self.of_family(true).effective())
    }

    /// The same in the worse of them.
    #[must_use]
    pub fn effective(self) -> Announcement {
        if self.export.failure().is_some() { Announcement::Withdrawn } else { self.announcement }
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

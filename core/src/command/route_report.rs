//! Directors' reports on their routes to routed VIP groups.

use crate::model::keyword_enum;

keyword_enum!(
    /// How a director announces a VIP group, ordered from worst to best. The names appear in output, and are stable.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Announcement {
        /// Not announced.
        #[default]
        Withdrawn = "withdrawn",
        /// Announced as a backup route, which the router uses only if no director is ready.
        Spare = "spare",
        /// Announced with the best metric.
        Ready = "ready",
    }
);

keyword_enum!(
    /// Whether the routing daemon exports the announcement to a router. The names appear in output, and are stable.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub enum Export {
        /// Export was not checked, because `agent.toml` configures no routing daemon or the announcement is too recent.
        #[default]
        Unchecked = "unchecked",
        /// The daemon's control socket cannot be read.
        Unknown = "unknown",
        /// At least one established BGP session exports the route.
        Yes = "yes",
        /// No session exports the route.
        No = "no",
        /// No session exports the group's IPv6 addresses.
        OnlyIpv4 = "ipv4-only",
        /// No session exports the group's IPv4 addresses.
        OnlyIpv6 = "ipv6-only",
    }
);

impl Export {
    /// Combines the IPv4 and IPv6 export states of a dual-stack group.
    #[must_use]
    pub const fn of_both(ipv4: Self, ipv6: Self) -> Self {
        match (ipv4, ipv6) {
            (Self::Yes, Self::No) => Self::OnlyIpv4,
            (Self::No, Self::Yes) => Self::OnlyIpv6,
            (Self::No, _) | (_, Self::No) => Self::No,
            (Self::Yes, other) | (other, _) => other,
        }
    }

    /// Returns an error message if some addresses are known not to be exported.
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
}

/// One director's route to one VIP group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The announcement that the agent has configured on its devices.
    pub announcement: Announcement,
    /// Whether the routing daemon exports the announcement.
    pub export: Export,
}

impl Route {
    /// Returns the route as it applies to one address family.
    #[must_use]
    pub const fn of_family(self, ipv6: bool) -> Self {
        let export = match (self.export, ipv6) {
            (Export::OnlyIpv4, false) | (Export::OnlyIpv6, true) => Export::Yes,
            (Export::OnlyIpv4 | Export::OnlyIpv6, _) => Export::No,
            (both, _) => both,
        };
        Self { export, ..self }
    }

    /// Returns the announcement that a router receives in the better of the two address families.
    #[must_use]
    pub fn best(self) -> Announcement {
        self.of_family(false).effective().max(self.of_family(true).effective())
    }

    /// Returns the announcement that a router receives in the worse of the two address families.
    #[must_use]
    pub fn effective(self) -> Announcement {
        if self.export.failure().is_some() { Announcement::Withdrawn } else { self.announcement }
    }

    /// Whether the route is announced as ready, and its export has neither failed nor an unknown status.
    #[must_use]
    pub fn is_dependable(self) -> bool {
        self.effective() == Announcement::Ready && self.export != Export::Unknown
    }
}

/// A director's report about one VIP group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteReport {
    pub group: String,
    pub route: Route,
    /// One-line reason why the route is not ready; empty if it is ready.
    pub reason: String,
}

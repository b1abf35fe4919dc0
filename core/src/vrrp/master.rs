//! Who serves a VIP group.

/// Who serves a VIP group, or served it last, as far as one director knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Master {
    #[default]
    Unknown,
    /// This director has claimed the group, or is about to.
    ThisAgent,
    /// Another director, or this one until its last release.
    Member,
    /// A VRRP router outside the fleet.
    Router,
    /// Another program on this machine has the addresses.
    LocalProgram,
}

impl Master {
    #[must_use]
    pub const fn is_foreign(self) -> bool {
        matches!(self, Self::Router | Self::LocalProgram)
    }

    #[must_use]
    pub const fn is_fleet(self) -> bool {
        matches!(self, Self::ThisAgent | Self::Member)
    }
}

//! The table of all keepalived keywords and their default import outcomes.
//!
//! The importer, the tests and `docs/reference/keepalived.md` share this table. It follows keepalived.conf(5) of
//! versions up to 2.4, and marks the keywords that version 2.2.7 does not have as older or newer.

mod check;
mod definition;
mod forks;
mod global;
mod virtual_and_real_servers;
mod vrrp;

pub(super) use definition::{BlockContent, Context, Keyword};
use lvsmesh_core::document::reading::nearest;

impl Context {
    /// Returns the keywords that are valid in this context, as groups that contexts can share.
    pub(super) const fn keyword_groups(self) -> &'static [&'static [Keyword]] {
        match self {
            Self::Top => &[global::TOP_LEVEL, forks::TOP_LEVEL],
            Self::Global => &[global::GLOBAL_DEFS, global::PROCESS_TUNING],
            Self::StaticTrackGroup => &[global::TRACK_GROUP],
            Self::TrackFile => &[global::TRACK_FILE],
            Self::Bfd => &[global::BFD],
            Self::VrrpScript => &[vrrp::SCRIPT],
            Self::TrackProcess => &[vrrp::TRACK_PROCESS],
            Self::SyncGroup => &[vrrp::SYNC_GROUP, vrrp::NOTIFY, vrrp::TRACK],
            Self::GarpGroup => &[vrrp::GARP_GROUP],
            Self::Vrrp => &[vrrp::INSTANCE, vrrp::NOTIFY, vrrp::TRACK, forks::INSTANCE],
            Self::Authentication => &[vrrp::AUTHENTICATION],
            Self::AuthHmac => &[vrrp::AUTH_HMAC],
            Self::VirtualServer => &[
                virtual_and_real_servers::VIRTUAL_SERVER,
                virtual_and_real_servers::CHECK_DEFAULTS,
                forks::VIRTUAL_SERVER,
            ],
            Self::RealServer => {
                &[virtual_and_real_servers::REAL_SERVER, virtual_and_real_servers::CHECK_DEFAULTS]
            }
            Self::Tcp => &[check::CONNECTION, check::TIMING],
            Self::Http => &[check::CONNECTION, check::TIMING, check::HTTP],
            Self::Url => &[check::URL],
            Self::Smtp => &[check::CONNECTION, check::TIMING, check::SMTP],
            Self::SmtpHost => &[check::CONNECTION, check::TIMING],
            Self::Dns => &[check::CONNECTION, check::TIMING, check::DNS],
            Self::Misc => &[check::MISC, check::TIMING],
            Self::BfdCheck => &[check::BFD],
            Self::Ping => &[check::CONNECTION, check::TIMING],
            Self::Udp => &[check::CONNECTION, check::TIMING, check::UDP],
            Self::FileCheck => &[check::FILE],
            Self::Ssl => &[check::SSL],
        }
    }

    pub(super) fn find_keyword(self, name: &str) -> Option<&'static Keyword> {
        self.keyword_groups().iter().copied().flatten().find(|keyword| keyword.name == name)
    }

    /// Returns the keyword closest to the unknown `name`, for a "did you mean" hint.
    pub(super) fn suggest_keyword(self, name: &str) -> Option<&'static str> {
        nearest(name, self.keyword_groups().iter().copied().flatten().map(|keyword| keyword.name))
    }
}

impl BlockContent {
    /// Returns the keyword `name` if a block with this content can have it.
    pub(super) fn find_keyword(self, name: &str) -> Option<&'static Keyword> {
        match self {
            Self::Keywords(context) => context.find_keyword(name),
            Self::NoBlock | Self::List => None,
        }
    }
}

#[cfg(test)]
mod tests;

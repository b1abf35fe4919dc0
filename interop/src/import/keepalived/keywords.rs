//! Every word of keepalived's configuration, old and new, and what becomes of it.
//!
//! One table: the importer, `docs/reference/keepalived.md` and the tests read it. keepalived.conf(5) of 2.2.7 says what the words mean; words that only older
//! or only newer versions know are marked.

mod check;
mod definition;
mod global;
mod virtual_and_real_servers;
mod vrrp;

pub(super) use definition::{Context, Inner, Keyword};
use lvsmesh_core::document::reading::nearest;

impl Context {
    /// The words that may stand there, in groups that contexts share.
    pub(super) const fn words(self) -> &'static [&'static [Keyword]] {
        match self {
            Self::Top => &[global::TOP],
            Self::Global => &[global::GLOBAL, global::PROCESS],
            Self::StaticTrackGroup => &[global::TRACK_GROUP],
            Self::TrackFile => &[global::TRACK_FILE],
            Self::Bfd => &[global::BFD],
            Self::VrrpScript => &[vrrp::SCRIPT],
            Self::TrackProcess => &[vrrp::TRACK_PROCESS],
            Self::SyncGroup => &[vrrp::SYNC_GROUP, vrrp::NOTIFY, vrrp::TRACK],
            Self::GarpGroup => &[vrrp::GARP_GROUP],
            Self::Vrrp => &[vrrp::INSTANCE, vrrp::NOTIFY, vrrp::TRACK],
            Self::Authentication => &[vrrp::AUTHENTICATION],
            Self::AuthHmac => &[vrrp::AUTH_HMAC],
            Self::VirtualServer => {
                &[virtual_and_real_servers::VIRTUAL, virtual_and_real_servers::TIMING]
            }
            Self::RealServer => &[virtual_and_real_servers::REAL, virtual_and_real_servers::TIMING],
            Self::Tcp => &[check::CONNECTION, check::TIMING, check::TCP],
            Self::Http => &[check::CONNECTION, check::TIMING, check::HTTP],
            Self::Url => &[check::URL],
            Self::Smtp => &[check::CONNECTION, check::TIMING, check::SMTP],
            Self::SmtpHost => &[check::FOREIGN_CONNECTION, check::FOREIGN_TIMING],
            Self::Dns => &[check::CONNECTION, check::TIMING, check::DNS],
            Self::Misc => &[check::MISC, check::FOREIGN_CONNECTION, check::TIMING],
            Self::BfdCheck => &[check::BFD],
            Self::Ping => &[check::CONNECTION, check::TIMING],
            Self::Udp => &[check::CONNECTION, check::TIMING, check::UDP],
            Self::FileCheck => &[check::FILE],
            Self::Ssl => &[check::SSL],
        }
    }

    /// The word of that name there.
    pub(super) fn word(self, name: &str) -> Option<&'static Keyword> {
        self.words().iter().copied().flatten().find(|word| word.name == name)
    }

    /// The word that was most likely meant, where there is none of that name.
    pub(super) fn nearest(self, name: &str) -> Option<&'static str> {
        nearest(name, self.words().iter().copied().flatten().map(|word| word.name))
    }
}

#[cfg(test)]
mod tests;

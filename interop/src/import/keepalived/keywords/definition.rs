//! One word of keepalived's configuration, and where it may stand.

use crate::import::report::Outcome;

/// Where a word may stand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Context {
    Top,
    Global,
    StaticTrackGroup,
    TrackFile,
    Bfd,
    VrrpScript,
    TrackProcess,
    SyncGroup,
    GarpGroup,
    Vrrp,
    Authentication,
    AuthHmac,
    VirtualServer,
    RealServer,
    Tcp,
    Http,
    Url,
    Smtp,
    SmtpHost,
    Dns,
    Misc,
    BfdCheck,
    Ping,
    Udp,
    FileCheck,
    Ssl,
}

impl Context {
    /// All of them, in the order of the manual page.
    #[cfg(test)]
    pub(crate) const ALL: [Self; 26] = [
        Self::Top,
        Self::Global,
        Self::StaticTrackGroup,
        Self::TrackFile,
        Self::Bfd,
        Self::VrrpScript,
        Self::TrackProcess,
        Self::SyncGroup,
        Self::GarpGroup,
        Self::Vrrp,
        Self::Authentication,
        Self::AuthHmac,
        Self::VirtualServer,
        Self::RealServer,
        Self::Tcp,
        Self::Http,
        Self::Url,
        Self::Smtp,
        Self::SmtpHost,
        Self::Dns,
        Self::Misc,
        Self::BfdCheck,
        Self::Ping,
        Self::Udp,
        Self::FileCheck,
        Self::Ssl,
    ];

    /// How the manual page calls the place.
    #[cfg(test)]
    pub(crate) const fn title(self) -> &'static str {
        match self {
            Self::Top => "top level",
            Self::Global => "global_defs",
            Self::StaticTrackGroup => "track_group",
            Self::TrackFile => "track_file",
            Self::Bfd => "bfd_instance",
            Self::VrrpScript => "vrrp_script",
            Self::TrackProcess => "vrrp_track_process",
            Self::SyncGroup => "vrrp_sync_group",
            Self::GarpGroup => "garp_group",
            Self::Vrrp => "vrrp_instance",
            Self::Authentication => "authentication",
            Self::AuthHmac => "auth_hmac",
            Self::VirtualServer => "virtual_server",
            Self::RealServer => "real_server",
            Self::Tcp => "TCP_CHECK",
            Self::Http => "HTTP_GET, SSL_GET",
            Self::Url => "url",
            Self::Smtp => "SMTP_CHECK",
            Self::SmtpHost => "host (of SMTP_CHECK)",
            Self::Dns => "DNS_CHECK",
            Self::Misc => "MISC_CHECK",
            Self::BfdCheck => "BFD_CHECK",
            Self::Ping => "PING_CHECK",
            Self::Udp => "UDP_CHECK",
            Self::FileCheck => "FILE_CHECK",
            Self::Ssl => "SSL",
        }
    }
}

/// Which keepalived knows a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Age {
    /// 2.2.7 does.
    Current,
    /// Only earlier ones did.
    Old,
    /// Only later ones do.
    Newer,
}

/// What a word's block holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Inner {
    /// It has none.
    Nothing,
    /// Words of that context.
    Words(Context),
    /// Names, addresses, routes: every line shares the word's fate.
    Lines,
}

/// A keepalived keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Keyword {
    pub name: &'static str,
    /// What becomes of it if its value allows.
    pub fate: Outcome,
    /// For a word that is taken: its name in the document. For others: why, or what instead.
    pub note: &'static str,
    pub inner: Inner,
    pub age: Age,
}

impl Keyword {
    pub(super) const fn new(name: &'static str, fate: Outcome, note: &'static str) -> Self {
        Self { name, fate, note, inner: Inner::Nothing, age: Age::Current }
    }

    pub(super) const fn holding(self, context: Context) -> Self {
        Self { inner: Inner::Words(context), ..self }
    }

    pub(super) const fn listing(self) -> Self {
        Self { inner: Inner::Lines, ..self }
    }

    pub(super) const fn old(self) -> Self {
        Self { age: Age::Old, ..self }
    }

    pub(super) const fn newer(self) -> Self {
        Self { age: Age::Newer, ..self }
    }
}

pub(super) const fn taken(name: &'static str, note: &'static str) -> Keyword {
    Keyword::new(name, Outcome::Taken, note)
}

pub(super) const fn changed(name: &'static str, note: &'static str) -> Keyword {
    Keyword::new(name, Outcome::Changed, note)
}

pub(super) const fn idle(name: &'static str, note: &'static str) -> Keyword {
    Keyword::new(name, Outcome::Idle, note)
}

pub(super) const fn not(name: &'static str, note: &'static str) -> Keyword {
    Keyword::new(name, Outcome::Unsupported, note)
}

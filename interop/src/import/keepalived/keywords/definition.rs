//! Types and constructors for the entries of the keyword table.

use crate::import::report::Outcome;

/// The kind of block in which a keyword may appear.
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
    /// All contexts, in the order of keepalived.conf(5).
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

    /// Returns the block's name in keepalived.conf(5).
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

/// The keepalived versions that support a keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Availability {
    /// Supported by keepalived 2.2.7.
    Current,
    OlderVersionsOnly,
    NewerVersionsOnly,
    /// Supported only by forks, such as Alibaba's LVS and DPVS.
    ForksOnly,
}

/// The content of the block that follows a keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockContent {
    NoBlock,
    /// Statements with the keywords of the given context.
    Keywords(Context),
    /// A list of names, addresses or routes. Each item is reported with the same import outcome as the keyword.
    List,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Keyword {
    pub name: &'static str,
    /// The import outcome, unless the statement's value causes a different one.
    pub default_outcome: Outcome,
    /// The matching document field if the keyword is imported. Otherwise the reason, or an alternative.
    pub note: &'static str,
    pub block_content: BlockContent,
    pub supported_versions: Availability,
}

impl Keyword {
    pub(super) const fn new(
        name: &'static str,
        default_outcome: Outcome,
        note: &'static str,
    ) -> Self {
        Self {
            name,
            default_outcome,
            note,
            block_content: BlockContent::NoBlock,
            supported_versions: Availability::Current,
        }
    }

    pub(super) const fn with_block(self, context: Context) -> Self {
        Self { block_content: BlockContent::Keywords(context), ..self }
    }

    pub(super) const fn with_list(self) -> Self {
        Self { block_content: BlockContent::List, ..self }
    }

    pub(super) const fn older_versions_only(self) -> Self {
        Self { supported_versions: Availability::OlderVersionsOnly, ..self }
    }

    pub(super) const fn newer_versions_only(self) -> Self {
        Self { supported_versions: Availability::NewerVersionsOnly, ..self }
    }

    pub(super) const fn forks_only(self) -> Self {
        Self { supported_versions: Availability::ForksOnly, ..self }
    }
}

pub(super) const fn imported(name: &'static str, note: &'static str) -> Keyword {
    Keyword::new(name, Outcome::Taken, note)
}

pub(super) const fn changed(name: &'static str, note: &'static str) -> Keyword {
    Keyword::new(name, Outcome::Changed, note)
}

pub(super) const fn not_needed(name: &'static str, note: &'static str) -> Keyword {
    Keyword::new(name, Outcome::Idle, note)
}

pub(super) const fn unsupported(name: &'static str, note: &'static str) -> Keyword {
    Keyword::new(name, Outcome::Unsupported, note)
}

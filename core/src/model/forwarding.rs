//! IPVS forwarding methods.

use super::keywords::keyword_enum;

/// How IPVS forwards packets to real servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Forwarding {
    /// Direct routing: only the frame's destination MAC is changed; ipvsadm's `-g`.
    #[default]
    Dr,
    /// NAT: the destination address and port are rewritten, and replies must return through the director; ipvsadm's
    /// `-m`.
    Nat,
    /// The packet is encapsulated; ipvsadm's `-i`.
    Tunnel(Encapsulation),
}

impl Forwarding {
    /// The keywords used in the document.
    pub const WORDS: [&'static str; 3] = ["dr", "nat", "tunnel"];

    /// Returns the keyword used in the document.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Dr => "dr",
            Self::Nat => "nat",
            Self::Tunnel(_) => "tunnel",
        }
    }

    /// Whether real servers see the client's original destination port.
    #[must_use]
    pub const fn keeps_ports(self) -> bool {
        match self {
            Self::Dr | Self::Tunnel(_) => true,
            Self::Nat => false,
        }
    }
}

/// The tunnel encapsulation. The inner and outer packets may each be IPv4 or IPv6.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Encapsulation {
    /// IP in IP: RFC 2003, RFC 2473.
    #[default]
    Ipip,
    /// Generic UDP Encapsulation, draft-ietf-intarea-gue; Linux 5.2 and later.
    Gue {
        /// UDP port that the real server receives on, 1 to 65535.
        port: u16,
        /// Checksum mode of the UDP header.
        checksum: TunnelChecksum,
    },
    /// Generic Routing Encapsulation, RFC 2784; Linux 5.3 and later. Does not support remote checksum offload.
    Gre {
        /// Checksum mode of the GRE header.
        checksum: TunnelChecksum,
    },
}

impl Encapsulation {
    /// The keywords used in the document.
    pub const WORDS: [&'static str; 3] = ["ipip", "gue", "gre"];

    /// Returns the keyword used in the document and by ipvsadm.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ipip => "ipip",
            Self::Gue { .. } => "gue",
            Self::Gre { .. } => "gre",
        }
    }
}

keyword_enum!(
    /// Tunnel checksum mode (`IP_VS_TUNNEL_ENCAP_FLAG_*`).
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum TunnelChecksum as "tunnel checksum" {
        /// No checksum; the kernel's default.
        #[default]
        None = "none",
        /// Computed by the director.
        Csum = "csum",
        /// Left to the real server's network card (remote checksum offload).
        Remcsum = "remcsum",
    }
);

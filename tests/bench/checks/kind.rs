//! The kinds of check, and how each program configures them.

use std::path::Path;

/// What `body` searches for. It is at the end of the page.
const PATTERN: &str = "status: (green|yellow)";

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(crate) enum Kind {
    Tcp,
    Http,
    Dns,
    Smtp,
    Udp,
    Ping,
    /// HTTP, with a regular expression on a page of 64 KiB.
    Body,
    /// Neither program verifies the certificate.
    Https,
    /// A shell script of one line, which the agent starts.
    Command,
    /// The same script, which the script runner starts.
    Script,
}

impl Kind {
    /// The dearer kinds check fewer real servers, so that two cores are never busy.
    pub(crate) const fn pool_divisor(self) -> u16 {
        match self {
            Self::Tcp | Self::Http | Self::Dns | Self::Smtp | Self::Udp | Self::Ping => 1,
            Self::Body | Self::Https => 5,
            Self::Command | Self::Script => 20,
        }
    }

    pub(crate) const fn port(self) -> u16 {
        match self {
            Self::Tcp | Self::Http | Self::Body | Self::Ping | Self::Command | Self::Script => 80,
            Self::Https => 443,
            Self::Dns => 53,
            Self::Smtp => 25,
            Self::Udp => 7,
        }
    }

    /// The line and column of `/proc/net/snmp` that count the checks. A script counts its own runs.
    pub(crate) const fn counter(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::Tcp | Self::Http | Self::Body | Self::Https | Self::Smtp => {
                Some(("Tcp:", "ActiveOpens"))
            }
            Self::Dns | Self::Udp => Some(("Udp:", "InDatagrams")),
            Self::Ping => Some(("Icmp:", "InEchoReps")),
            Self::Command | Self::Script => None,
        }
    }

    /// Returns the keys of the document's `check`.
    pub(crate) fn for_lvsmesh(self) -> String {
        match self {
            Self::Tcp => "kind: tcp".into(),
            Self::Http => "kind: http, path: /up".into(),
            Self::Dns => "kind: dns, name: www.example.org, record: a".into(),
            Self::Smtp => "kind: smtp, helo: lvs.example.org".into(),
            Self::Udp => "kind: udp, payload: ping, reply: ping".into(),
            Self::Ping => "kind: ping".into(),
            Self::Body => format!("kind: http, path: /large, body: '{PATTERN}'"),
            Self::Https => "kind: https, path: /up, verify: false".into(),
            Self::Command => "kind: command, command: inside".into(),
            Self::Script => "kind: command, command: outside".into(),
        }
    }

    /// Returns the block within `real_server`.
    pub(crate) fn for_keepalived(self, script: &Path) -> String {
        let url = |statements: &str| format!("url {{\nstatus_code 200\n{statements}\n}}");
        let (keyword, statements) = match self {
            Self::Tcp => ("TCP_CHECK", String::new()),
            Self::Http => ("HTTP_GET", url("path /up")),
            Self::Dns => ("DNS_CHECK", "name www.example.org\ntype A".into()),
            Self::Smtp => ("SMTP_CHECK", "helo_name lvs.example.org".into()),
            Self::Udp => ("UDP_CHECK", "payload 70696e67\nrequire_reply 70696e67".into()),
            Self::Ping => ("PING_CHECK", String::new()),
            Self::Body => ("HTTP_GET", url(&format!("path /large\nregex \"{PATTERN}\""))),
            Self::Https => ("SSL_GET", url("path /up")),
            Self::Command | Self::Script => {
                ("MISC_CHECK", format!("misc_path {}\nuser nobody", script.display()))
            }
        };
        format!("{keyword} {{\n{statements}\n}}\n")
    }
}

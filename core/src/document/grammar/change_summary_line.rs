//! One line of a revision's change summary.
//!
//! Revisions store these lines and the API returns them, so the format must stay stable:
//!
//! ```text
//! LIST[/NAME]: added
//! LIST[/NAME]: removed
//! LIST[/NAME]: DETAIL[; DETAIL]...
//! ```
//!
//! A detail about one real server begins with `real server ADDRESS:PORT`. The rest of a detail is free text that is
//! never parsed.

use std::fmt;
use std::net::SocketAddr;

/// Prefix of a change description that concerns one real server.
pub(crate) const REAL_SERVER_PREFIX: &str = "real server";

/// A revision's change to one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change<'a> {
    /// The top-level key: `fleet`, `vips`, `pools` or `services`.
    pub list: &'a str,
    /// The object's name; `None` for the fleet, and for a reordered list.
    pub name: Option<&'a str>,
    pub effect: Effect<'a>,
}

/// The kind of change to an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<'a> {
    Added,
    Removed,
    /// The changed settings; never empty.
    Modified(Vec<Detail<'a>>),
}

/// One changed setting: `scheduler wlc -> rr`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Detail<'a>(pub(crate) &'a str);

impl<'a> Detail<'a> {
    /// Returns the changed key: `check.path`.
    #[must_use]
    pub fn key(self) -> &'a str {
        self.0.split(' ').next().unwrap_or_default()
    }

    /// Returns the address of the affected real server, if any.
    #[must_use]
    pub fn real_server(self) -> Option<SocketAddr> {
        self.0.strip_prefix(REAL_SERVER_PREFIX)?.split_whitespace().next()?.parse().ok()
    }
}

impl<'a> Change<'a> {
    /// Parses a line of a revision's change summary, as written by any release.
    #[must_use]
    pub fn parse(line: &'a str) -> Option<Self> {
        let (object, effect) = line.split_once(": ")?;
        let (list, name) =
            object.split_once('/').map_or((object, None), |(list, name)| (list, Some(name)));
        let effect = match effect {
            "added" => Effect::Added,
            "removed" => Effect::Removed,
            details => Effect::Modified(details.split("; ").map(Detail).collect()),
        };
        Some(Self { list, name, effect })
    }
}

impl fmt::Display for Change<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.list)?;
        if let Some(name) = self.name {
            write!(f, "/{name}")?;
        }
        match &self.effect {
            Effect::Added => f.write_str(": added"),
            Effect::Removed => f.write_str(": removed"),
            Effect::Modified(details) => {
                let details: Vec<&str> = details.iter().map(|detail| detail.0).collect();
                write!(f, ": {}", details.join("; "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_change_lines_round_trip() {
        let pool = "pools/web: real server [2001:db8::3]:80 weight 1 -> 2; min_healthy 0 -> 1";
        for line in ["vips/web: added", "services/a: removed", "pools: order changed", pool] {
            assert_eq!(Change::parse(line).unwrap().to_string(), line);
        }
        assert_eq!(Change::parse("services/a: removed").unwrap().effect, Effect::Removed);
        let Some(Change { list: "pools", name: Some("web"), effect: Effect::Modified(details) }) =
            Change::parse(pool)
        else {
            panic!("{pool}")
        };
        let real_servers: Vec<_> = details.into_iter().map(Detail::real_server).collect();
        assert_eq!(real_servers, ["[2001:db8::3]:80".parse().ok(), None]);
    }
}

//! One line of a revision's changes.
//!
//! Revisions store these lines, and the API returns them, so their structure is a format and stays as it is:
//!
//! ```text
//! LIST[/NAME]: added
//! LIST[/NAME]: removed
//! LIST[/NAME]: DETAIL[; DETAIL]...
//! ```
//!
//! A detail about one real server begins with `real server ADDRESS:PORT`. The rest of a detail is prose, which nothing reads.

use std::fmt;
use std::net::SocketAddr;

/// Begins a detail about one real server.
pub(crate) const OF_REAL_SERVER: &str = "real server";

/// What a revision did to one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change<'a> {
    /// The document's key: `fleet`, `vips`, `pools` or `services`.
    pub list: &'a str,
    /// The object's name; `None` for the fleet, and for the order of a list.
    pub name: Option<&'a str>,
    /// What happened to it.
    pub effect: Effect<'a>,
}

/// What happened to an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<'a> {
    /// It is new.
    Added,
    /// It is gone.
    Removed,
    /// These settings changed; at least one.
    Modified(Vec<Detail<'a>>),
}

/// One changed setting: `scheduler wlc -> rr`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Detail<'a>(pub(crate) &'a str);

impl<'a> Detail<'a> {
    /// The key that it is about: `check.path`.
    #[must_use]
    pub fn key(self) -> &'a str {
        self.0.split(' ').next().unwrap_or_default()
    }

    /// The real server that it is about.
    #[must_use]
    pub fn real_server(self) -> Option<SocketAddr> {
        self.0.strip_prefix(OF_REAL_SERVER)?.split_whitespace().next()?.parse().ok()
    }
}

impl<'a> Change<'a> {
    /// Reads a line that any release wrote.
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
    fn lines_that_releases_have_stored_are_read_and_written_alike() {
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
        let about: Vec<_> = details.into_iter().map(Detail::real_server).collect();
        assert_eq!(about, ["[2001:db8::3]:80".parse().ok(), None]);
    }
}

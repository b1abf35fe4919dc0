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
//! A detail about one real server begins with `real server ADDRESS:PORT`. It goes on with `added` or `removed`, or else
//! with free text that is never parsed.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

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

    /// Returns the real server, if the detail has only its address and `verb`.
    fn real_server_with(self, verb: &str) -> Option<SocketAddr> {
        self.0.strip_circumfix(REAL_SERVER_PREFIX, verb)?.trim().parse().ok()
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

    /// Returns the line for display, with a count in place of the real servers whose port has changed to or from 0. The
    /// stored line lists each of them as removed and added. Returns `None` if there are none.
    #[must_use]
    pub fn with_merged_port_changes(&self) -> Option<String> {
        let Effect::Modified(details) = &self.effect else { return None };
        let ports = |verb| -> BTreeMap<IpAddr, u16> {
            let servers = details.iter().filter_map(|detail| detail.real_server_with(verb));
            servers.map(|server| (server.ip(), server.port())).collect()
        };
        let [removed, added] = ["removed", "added"].map(ports);
        let port_change = |server: SocketAddr| {
            let change = [*removed.get(&server.ip())?, *added.get(&server.ip())?];
            (change.contains(&0) && change.contains(&server.port())).then_some(change)
        };
        let mut counts = BTreeMap::<[u16; 2], usize>::new();
        let mut others = Vec::new();
        for detail in details {
            if let Some(change) = detail.real_server_with("added").and_then(port_change) {
                *counts.entry(change).or_default() += 1;
            } else if detail.real_server_with("removed").and_then(port_change).is_none() {
                others.push(*detail);
            }
        }
        let describe = |([from, to], count): ([u16; 2], usize)| {
            let plural = if count == 1 { "" } else { "s" };
            format!("port {from} -> {to} for {count} real server{plural}")
        };
        let merged: Vec<String> = counts.into_iter().map(describe).collect();
        let details = merged.iter().map(|text| Detail(text)).chain(others).collect();
        let change = Change { list: self.list, name: self.name, effect: Effect::Modified(details) };
        (!merged.is_empty()).then(|| change.to_string())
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
    fn port_changes_to_or_from_0_are_counted_and_replacements_stay() {
        let merged = |details: &[&str]| {
            let details: Vec<_> = details.iter().map(|it| format!("real server {it}")).collect();
            Change::parse(&format!("pools/web: {}", details.join("; ")))?.with_merged_port_changes()
        };
        let to_0 = ["[::2]:80 removed", "10.0.0.3:80 removed", "[::2]:0 added", "10.0.0.3:0 added"];
        assert_eq!(merged(&to_0).unwrap(), "pools/web: port 80 -> 0 for 2 real servers");
        assert_eq!(
            merged(&["10.0.0.3:0 removed", "10.0.0.3:80 added", "10.0.0.4:80 added"]).unwrap(),
            "pools/web: port 0 -> 80 for 1 real server; real server 10.0.0.4:80 added"
        );
        assert_eq!(merged(&["10.0.0.3:80 removed", "10.0.0.3:81 added"]), None);
    }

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

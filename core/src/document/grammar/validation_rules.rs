//! Rules that typed values must keep, and how a broken one is told.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::limits;
use super::validation_error::{Fault, nearest};
use crate::model::text;

pub(crate) struct Findings(pub(crate) Vec<Finding>);

impl Findings {
    pub(crate) fn add(&mut self, path: String, message: impl Into<String>) -> &mut Finding {
        let fault = Fault { path, message: message.into(), hint: None };
        self.0.push_mut(Finding { fault, rests_on: Vec::new() })
    }

    pub(crate) fn name(&mut self, path: &str, name: &str) {
        if !limits::NAME.contains(&name.len()) {
            self.length(path, name.len(), "characters", &limits::NAME);
        } else if !text::is_name(name) {
            self.add(path.to_owned(), format!("invalid name {name:?}"))
                .hint("use only a-z, 0-9 and `-`");
        }
    }

    pub(crate) fn within(&mut self, path: &str, value: u64, range: &RangeInclusive<u64>) {
        if !range.contains(&value) {
            self.add(path.to_owned(), outside(value, range.start(), range.end()));
        }
    }

    pub(crate) fn span(&mut self, path: &str, span: Duration, range: &RangeInclusive<Duration>) {
        if !range.contains(&span) {
            let [span, least, most] = [span, *range.start(), *range.end()].map(text::duration);
            self.add(path.to_owned(), outside(span, least, most));
        }
    }

    pub(crate) fn count(
        &mut self,
        path: &str,
        what: &str,
        count: usize,
        range: &RangeInclusive<usize>,
    ) {
        if !range.contains(&count) {
            let message = format!("{count} {what}: expected {} to {}", range.start(), range.end());
            self.add(path.to_owned(), message);
        }
    }

    /// Says how long a text is, not what is in it: it may be a password.
    pub(crate) fn length(
        &mut self,
        path: &str,
        length: usize,
        unit: &str,
        range: &RangeInclusive<usize>,
    ) {
        let is =
            if length == 0 { "is empty".to_owned() } else { format!("is {length} {unit} long") };
        let message = format!("{is}: expected {} to {} {unit}", range.start(), range.end());
        self.add(path.to_owned(), message);
    }

    pub(crate) fn unicast(&mut self, path: &str, address: IpAddr) {
        match address {
            IpAddr::V4(v4) if v4.is_broadcast() => {
                self.add(path.to_owned(), format!("{address} is not a unicast address"));
            }
            _ if address.is_unspecified() || address.is_multicast() => {
                self.add(path.to_owned(), format!("{address} is not a unicast address"));
            }
            IpAddr::V6(v6) if v6.is_loopback() => self.loopback(path, address),
            IpAddr::V6(v6) => {
                if let Some(v4) = v6.to_ipv4_mapped() {
                    self.add(path.to_owned(), format!("{address} is an IPv4-mapped IPv6 address"))
                        .hint(format!("write `{v4}`"));
                }
            }
            IpAddr::V4(_) => {}
        }
    }

    pub(crate) fn loopback(&mut self, path: &str, address: IpAddr) {
        self.add(
            path.to_owned(),
            format!("{address} is a loopback address, which other machines cannot reach"),
        );
    }

    pub(crate) fn link_local(&mut self, path: &str, address: IpAddr) -> &mut Finding {
        self.add(
            path.to_owned(),
            format!("{address} is link-local, and so not unique across links"),
        )
    }

    pub(crate) fn dangling<'a>(
        &mut self,
        path: &str,
        what: &str,
        name: &str,
        names: impl ExactSizeIterator<Item = &'a str>,
        list: &str,
    ) {
        let names_read = (0..names.len()).map(|index| format!("{list}[{index}].name"));
        let finding = self.add(path.to_owned(), format!("no {what} is named {name:?}"));
        match nearest(name, names) {
            Some(meant) => finding.hint(format!("did you mean {meant:?}?")),
            None => finding.hint(format!("use a name from `{list}`")),
        };
        // It may be the name that could not be read.
        finding.about([list.to_owned()]).about(names_read);
    }
}

/// A broken rule, with the other values that it is about.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) fault: Fault,
    /// Paths beside the fault's own.
    pub(crate) rests_on: Vec<String>,
}

impl Finding {
    /// Whether a value that the rule is about is itself faulty: what stands in for it says nothing.
    pub(crate) fn rests_on_any(&self, faults: &[Fault]) -> bool {
        std::iter::once(&self.fault.path)
            .chain(&self.rests_on)
            .any(|path| faults.iter().any(|fault| covers(&fault.path, path)))
    }

    pub(crate) fn hint(&mut self, hint: impl Into<String>) -> &mut Self {
        self.fault.hint = Some(hint.into());
        self
    }

    pub(crate) fn about(&mut self, paths: impl IntoIterator<Item = String>) -> &mut Self {
        self.rests_on.extend(paths);
        self
    }
}

/// Whether `path` is `outer` or lies inside it.
fn covers(outer: &str, path: &str) -> bool {
    path.strip_prefix(outer)
        .is_some_and(|rest| outer.is_empty() || rest.is_empty() || rest.starts_with(['.', '[']))
}

pub(crate) fn unique_names<'a>(
    kind: &str,
    names: impl Iterator<Item = &'a str>,
    found: &mut Findings,
) {
    let mut seen = BTreeMap::new();
    for (index, name) in names.enumerate() {
        let path = format!("{kind}[{index}].name");
        found.name(&path, name);
        if let Some(first) = seen.insert(name, index) {
            found
                .add(path, format!("`{name}` is already the name of {kind}[{first}]"))
                .about([format!("{kind}[{first}].name")]);
        }
    }
}

/// What `dev_valid_name` asks for (net/core/dev.c).
pub(crate) fn interface(path: &str, name: &str, found: &mut Findings) {
    let legal = |c: char| !(c == '/' || c == ':' || c.is_whitespace() || c.is_control());
    if !limits::INTERFACE.contains(&name.len()) {
        found.length(path, name.len(), "bytes", &limits::INTERFACE);
    } else if !name.chars().all(legal) || name == "." || name == ".." {
        found.add(path.to_owned(), format!("invalid interface name {name:?}"));
    }
}

/// `70000 is outside 1 to 65535`, with whatever unit follows.
pub(crate) fn outside(
    value: impl std::fmt::Display,
    least: impl std::fmt::Display,
    most: impl std::fmt::Display,
) -> String {
    format!("{value} is outside {least} to {most}")
}

/// fe80::/10 (RFC 4291 §2.5.6). IPv4's 169.254.0.0/16 has no zones in Linux, and is taken like any other.
pub(crate) fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

/// Whether `span` is a multiple of `step`.
pub(crate) const fn whole(span: Duration, step: Duration) -> bool {
    span.as_nanos().is_multiple_of(step.as_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_covers_itself_and_what_is_inside() {
        #[rustfmt::skip]
        let cases = [
            ("",                "services[0].port",     true),
            ("services",        "services[0].port",     true),
            ("services[0]",     "services[0].port",     true),
            ("services[0].port", "services[0].port",    true),
            ("services[1]",     "services[10].port",    false),
            ("services[0].po",  "services[0].port",     false),
            ("services[0].port", "services[0]",         false),
        ];
        for (outer, path, expected) in cases {
            assert_eq!(covers(outer, path), expected, "{outer:?} {path:?}");
        }
    }
}

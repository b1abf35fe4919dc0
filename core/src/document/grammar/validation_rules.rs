//! Validation of typed values, and collection of rule violations.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::limits;
use super::validation_error::{Fault, nearest};
use crate::model::text;

/// The validation rules that a document violates.
pub(crate) struct Findings(pub(crate) Vec<Finding>);

impl Findings {
    pub(crate) fn add(&mut self, path: String, message: impl Into<String>) -> &mut Finding {
        let fault = Fault { path, message: message.into(), hint: None };
        self.0.push_mut(Finding { fault, dependency_paths: Vec::new() })
    }

    pub(crate) fn validate_name(&mut self, path: &str, name: &str) {
        if !limits::NAME.contains(&name.len()) {
            self.report_length(path, name.len(), "characters", &limits::NAME);
        } else if !text::is_name(name) {
            self.add(path.to_owned(), format!("invalid name {name:?}"))
                .hint("use only a-z, 0-9 and `-`");
        }
    }

    pub(crate) fn validate_range(&mut self, path: &str, value: u64, range: &RangeInclusive<u64>) {
        if !range.contains(&value) {
            self.add(path.to_owned(), out_of_range_message(value, range.start(), range.end()));
        }
    }

    pub(crate) fn validate_duration(
        &mut self,
        path: &str,
        value: Duration,
        range: &RangeInclusive<Duration>,
    ) {
        if !range.contains(&value) {
            let [value, min, max] = [value, *range.start(), *range.end()].map(text::duration);
            self.add(path.to_owned(), out_of_range_message(value, min, max));
        }
    }

    pub(crate) fn validate_count(
        &mut self,
        path: &str,
        noun: &str,
        count: usize,
        range: &RangeInclusive<usize>,
    ) {
        if !range.contains(&count) {
            let message = format!("{count} {noun}: expected {} to {}", range.start(), range.end());
            self.add(path.to_owned(), message);
        }
    }

    /// Reports an invalid length without echoing the text, which may be a password.
    pub(crate) fn report_length(
        &mut self,
        path: &str,
        length: usize,
        unit: &str,
        range: &RangeInclusive<usize>,
    ) {
        let problem =
            if length == 0 { "is empty".to_owned() } else { format!("is {length} {unit} long") };
        let message = format!("{problem}: expected {} to {} {unit}", range.start(), range.end());
        self.add(path.to_owned(), message);
    }

    pub(crate) fn validate_unicast(&mut self, path: &str, address: IpAddr) {
        match address {
            IpAddr::V4(v4) if v4.is_broadcast() => {
                self.add(path.to_owned(), format!("{address} is not a unicast address"));
            }
            _ if address.is_unspecified() || address.is_multicast() => {
                self.add(path.to_owned(), format!("{address} is not a unicast address"));
            }
            IpAddr::V6(v6) if v6.is_loopback() => self.report_loopback(path, address),
            IpAddr::V6(v6) => {
                if let Some(v4) = v6.to_ipv4_mapped() {
                    self.add(path.to_owned(), format!("{address} is an IPv4-mapped IPv6 address"))
                        .hint(format!("write `{v4}`"));
                }
            }
            IpAddr::V4(_) => {}
        }
    }

    pub(crate) fn report_loopback(&mut self, path: &str, address: IpAddr) {
        self.add(
            path.to_owned(),
            format!("{address} is a loopback address, which other machines cannot reach"),
        );
    }

    pub(crate) fn report_link_local(&mut self, path: &str, address: IpAddr) -> &mut Finding {
        self.add(
            path.to_owned(),
            format!("{address} is link-local, and so not unique across links"),
        )
    }

    pub(crate) fn report_dangling_reference<'a>(
        &mut self,
        path: &str,
        noun: &str,
        name: &str,
        names: impl ExactSizeIterator<Item = &'a str>,
        list: &str,
    ) {
        let name_paths = (0..names.len()).map(|index| format!("{list}[{index}].name"));
        let finding = self.add(path.to_owned(), format!("no {noun} is named {name:?}"));
        match nearest(name, names) {
            Some(closest) => finding.hint(format!("did you mean {closest:?}?")),
            None => finding.hint(format!("use a name from `{list}`")),
        };
        // The reference may be to an object whose name failed to parse.
        finding.depends_on([list.to_owned()]).depends_on(name_paths);
    }
}

/// A rule violation, with the paths of the other values that it depends on.
#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) fault: Fault,
    /// Paths of the other values that the violated rule reads.
    pub(crate) dependency_paths: Vec<String>,
}

impl Finding {
    /// Whether the violation involves a value that failed to parse, and so may be caused by its placeholder.
    pub(crate) fn involves_parse_error(&self, faults: &[Fault]) -> bool {
        std::iter::once(&self.fault.path)
            .chain(&self.dependency_paths)
            .any(|path| faults.iter().any(|fault| path_contains(&fault.path, path)))
    }

    pub(crate) fn hint(&mut self, hint: impl Into<String>) -> &mut Self {
        self.fault.hint = Some(hint.into());
        self
    }

    pub(crate) fn depends_on(&mut self, paths: impl IntoIterator<Item = String>) -> &mut Self {
        self.dependency_paths.extend(paths);
        self
    }
}

/// Whether `path` equals `outer` or is nested in it.
fn path_contains(outer: &str, path: &str) -> bool {
    path.strip_prefix(outer)
        .is_some_and(|rest| outer.is_empty() || rest.is_empty() || rest.starts_with(['.', '[']))
}

pub(crate) fn validate_unique_names<'a>(
    list_key: &str,
    names: impl Iterator<Item = &'a str>,
    findings: &mut Findings,
) {
    let mut seen = BTreeMap::new();
    for (index, name) in names.enumerate() {
        let path = format!("{list_key}[{index}].name");
        findings.validate_name(&path, name);
        if let Some(first) = seen.insert(name, index) {
            findings
                .add(path, format!("`{name}` is already the name of {list_key}[{first}]"))
                .depends_on([format!("{list_key}[{first}].name")]);
        }
    }
}

/// Validates an interface name as the kernel's `dev_valid_name` does (net/core/dev.c).
pub(crate) fn validate_interface_name(path: &str, name: &str, findings: &mut Findings) {
    let is_valid_char = |c: char| !(c == '/' || c == ':' || c.is_whitespace() || c.is_control());
    if !limits::INTERFACE.contains(&name.len()) {
        findings.report_length(path, name.len(), "bytes", &limits::INTERFACE);
    } else if !name.chars().all(is_valid_char) || name == "." || name == ".." {
        findings.add(path.to_owned(), format!("invalid interface name {name:?}"));
    }
}

/// Formats a message such as `70000 is outside 1 to 65535`.
pub(crate) fn out_of_range_message(
    value: impl std::fmt::Display,
    min: impl std::fmt::Display,
    max: impl std::fmt::Display,
) -> String {
    format!("{value} is outside {min} to {max}")
}

/// Whether the address is in fe80::/10 (RFC 4291 §2.5.6). IPv4's 169.254.0.0/16 is not special, because it has no zones
/// in Linux.
pub(crate) fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

pub(crate) const fn is_multiple_of(duration: Duration, step: Duration) -> bool {
    duration.as_nanos().is_multiple_of(step.as_nanos())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_contains_itself_and_nested_paths() {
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
            assert_eq!(path_contains(outer, path), expected, "{outer:?} {path:?}");
        }
    }
}

//! Validation of typed values, and collection of rule violations.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::limits;
use super::unparsed_paths::UnparsedPaths;
use super::validation_error::{Fault, FirstFaults, nearest};
use crate::model::text;

/// Number of names that one validation compares to suggest corrections. Each wrong reference is compared with all
/// names, so a document with thousands of them gets a suggestion only for the first ones.
const MAX_COMPARED_NAMES: usize = 200_000;

/// The validation rules that a document violates.
pub(crate) struct Findings {
    reported: FirstFaults,
    max_kept: usize,
    unparsed: UnparsedPaths,
    /// The latest finding, which may still get a hint and dependencies.
    latest: Option<Finding>,
    compared_names: usize,
}

impl Default for Findings {
    fn default() -> Self {
        Self::after_parsing(Vec::new(), usize::MAX)
    }
}

impl Findings {
    /// Starts with the parse errors, and omits the violations that their placeholders may cause. Faults beyond
    /// `max_kept` are only counted.
    pub(crate) fn after_parsing(mut faults: Vec<Fault>, max_kept: usize) -> Self {
        let unparsed = UnparsedPaths::new(&faults);
        let count = faults.len();
        faults.truncate(max_kept);
        Self {
            reported: FirstFaults { faults, count },
            max_kept,
            unparsed,
            latest: None,
            compared_names: 0,
        }
    }

    pub(crate) fn add(&mut self, path: String, message: impl Into<String>) -> &mut Finding {
        self.report_latest();
        let fault = Fault { path, message: message.into(), hint: None };
        self.latest.insert(Finding { fault, dependency_paths: Vec::new() })
    }

    pub(crate) fn finish(mut self) -> FirstFaults {
        self.report_latest();
        self.reported
    }

    fn report_latest(&mut self) {
        let Some(Finding { fault, dependency_paths }) = self.latest.take() else { return };
        if dependency_paths.iter().chain([&fault.path]).any(|path| self.unparsed.covers(path)) {
            return;
        }
        self.reported.count += 1;
        if self.reported.faults.len() < self.max_kept {
            self.reported.faults.push(fault);
        }
    }

    /// Whether a hint may still search `name_count` names. If so, counts them against [`MAX_COMPARED_NAMES`].
    pub(crate) const fn may_compare(&mut self, name_count: usize) -> bool {
        let is_allowed = self.compared_names < MAX_COMPARED_NAMES;
        self.compared_names = self.compared_names.saturating_add(name_count);
        is_allowed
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

    /// Validates a timeout that the kernel stores in whole seconds.
    pub(crate) fn validate_kernel_timeout(
        &mut self,
        path: &str,
        timeout: Duration,
        range: &RangeInclusive<Duration>,
    ) {
        self.validate_duration(path, timeout, range);
        if !is_multiple_of(timeout, Duration::from_secs(1)) {
            let message = format!("{} is not in whole seconds", text::duration(timeout));
            self.add(path.to_owned(), message)
                .hint("round it: the kernel stores this timeout in whole seconds");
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
        let is_broadcast = matches!(address, IpAddr::V4(v4) if v4.is_broadcast());
        match address {
            _ if is_broadcast || address.is_unspecified() || address.is_multicast() => {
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
        let message = format!("{address} is a loopback address, which other machines cannot reach");
        self.add(path.to_owned(), message);
    }

    pub(crate) fn report_link_local(&mut self, path: &str, address: IpAddr) -> &mut Finding {
        let message = format!("{address} is link-local, and so not unique across links");
        self.add(path.to_owned(), message)
    }

    pub(crate) fn report_dangling_reference<'a>(
        &mut self,
        path: &str,
        noun: &str,
        name: &str,
        names: impl ExactSizeIterator<Item = &'a str>,
        list: &str,
    ) {
        // Comparing two texts takes the product of their lengths.
        let is_searched = name.len() <= 2 * limits::NAME.end() && self.may_compare(names.len());
        let closest = if is_searched { nearest(name, names) } else { None };
        let finding = self.add(path.to_owned(), format!("no {noun} is named {name:?}"));
        match closest {
            Some(closest) => finding.hint(format!("did you mean {closest:?}?")),
            None => finding.hint(format!("use a name from `{list}`")),
        };
        // The reference may be to an object whose name failed to parse.
        finding.depends_on([format!("{list}[*].name")]);
    }
}

/// A rule violation, with the paths of the other values that it depends on.
#[derive(Debug)]
pub(crate) struct Finding {
    fault: Fault,
    /// Paths of the other values that the violated rule reads. The last index of a path may be `*`.
    dependency_paths: Vec<String>,
}

impl Finding {
    pub(crate) fn hint(&mut self, hint: impl Into<String>) -> &mut Self {
        self.fault.hint = Some(hint.into());
        self
    }

    pub(crate) fn depends_on(&mut self, paths: impl IntoIterator<Item = String>) -> &mut Self {
        self.dependency_paths.extend(paths);
        self
    }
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

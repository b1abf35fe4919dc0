//! Finds sysctl.d(5) files whose settings conflict with the values that lvsmesh needs.

use super::finding::{Check, Finding};
use super::node_roles::Purpose;
use crate::kernel_diff::Sysctl;

/// One line of a sysctl configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The line's location, as `FILE:LINE`.
    pub place: String,
    /// The sysctl's name, separated by slashes. `*` matches any one component.
    pub name: String,
    /// `None` for a `-name` line, which excludes the sysctl from the patterns of other lines.
    pub value: Option<i64>,
}

/// Parses the settings in `text`, the contents of `file`. Skips values that are not integers, because lvsmesh sets
/// none.
#[must_use]
pub fn read(file: &str, text: &str) -> Vec<Setting> {
    let lines = text.lines().enumerate();
    let setting = |(number, line): (usize, &str)| {
        let line = line.trim();
        if line.starts_with(['#', ';']) || line.is_empty() {
            return None;
        }
        // A leading `-` makes the system ignore errors for this line.
        let without_dash = line.strip_prefix('-');
        let (name, value) = match without_dash.unwrap_or(line).split_once('=') {
            Some((name, value)) => (name, Some(value.trim().parse().ok()?)),
            None => (without_dash?, None),
        };
        let place = format!("{file}:{}", number + 1);
        Some(Setting { place, name: to_slash_form(name.trim()), value })
    };
    lines.filter_map(setting).collect()
}

/// Converts a sysctl name to slash form. The first separator decides the notation, so
/// `net.ipv4.conf.eth0/100.rp_filter` equals `net/ipv4/conf/eth0.100/rp_filter`.
fn to_slash_form(name: &str) -> String {
    if name.find(['.', '/']).is_some_and(|index| name[index..].starts_with('/')) {
        return name.to_owned();
    }
    let swap = |c| match c {
        '.' => '/',
        '/' => '.',
        other => other,
    };
    name.chars().map(swap).collect()
}

/// Whether `pattern`, in which `*` matches any one component, matches `sysctl`.
fn matches_pattern(pattern: &str, sysctl: &Sysctl) -> bool {
    let parts = pattern.split('/').zip(sysctl.0.split('/'));
    pattern.split('/').count() == sysctl.0.split('/').count()
        && parts.into_iter().all(|(pattern, part)| pattern == "*" || pattern == part)
}

/// Returns the line that determines a sysctl's value: the last exact match, or else the last matching pattern.
fn effective_setting<'a>(settings: &'a [Setting], sysctl: &Sysctl) -> Option<&'a Setting> {
    let last_match = |exact: bool| {
        settings.iter().rev().find(|setting| {
            setting.name.contains('*') != exact && matches_pattern(&setting.name, sysctl)
        })
    };
    last_match(true).or_else(|| last_match(false))
}

pub(super) fn check_sysctl_files(settings: &[Setting], purpose: &Purpose) -> Vec<Finding> {
    let finding = |(sysctl, want): (Sysctl, crate::kernel_diff::Want)| {
        let setting = effective_setting(settings, &sysctl)?;
        let value = setting.value.filter(|value| !want.accepts(*value))?;
        let problem =
            format!("{} sets {sysctl} to {value}, and lvsmesh needs {want}", setting.place);
        let remedy = "remove that line: each boot or `sysctl --system` applies the wrong value until the agent corrects it";
        Some(Finding::warning(Check::Sysctl, problem, remedy))
    };
    purpose.required_sysctls().into_iter().filter_map(finding).collect()
}

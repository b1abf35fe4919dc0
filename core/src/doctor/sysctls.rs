//! Files that set sysctls otherwise than lvsmesh needs them (sysctl.d(5)).

use super::finding::{Check, Finding};
use super::node_roles::Purpose;
use crate::plan::Sysctl;

/// One line of such a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// `FILE:LINE`.
    pub place: String,
    /// With slashes; `*` may stand for any part.
    pub name: String,
    /// `None`: the patterns of other lines do not apply to it.
    pub value: Option<i64>,
}

/// The settings of a file. Those that are no integers are left out, as lvsmesh sets none.
#[must_use]
pub fn read(file: &str, text: &str) -> Vec<Setting> {
    let lines = text.lines().enumerate();
    let setting = |(number, line): (usize, &str)| {
        let line = line.trim();
        if line.starts_with(['#', ';']) || line.is_empty() {
            return None;
        }
        // A leading `-`: errors do not matter.
        let quiet = line.strip_prefix('-');
        let (name, value) = match quiet.unwrap_or(line).split_once('=') {
            Some((name, value)) => (name, Some(value.trim().parse().ok()?)),
            None => (quiet?, None),
        };
        Some(Setting { place: format!("{file}:{}", number + 1), name: slashed(name.trim()), value })
    };
    lines.filter_map(setting).collect()
}

/// `net.ipv4.conf.eth0/100.rp_filter` and `net/ipv4/conf/eth0.100/rp_filter` are the same: the first separator counts.
fn slashed(name: &str) -> String {
    if name.find(['.', '/']).is_some_and(|at| name[at..].starts_with('/')) {
        return name.to_owned();
    }
    let swap = |c| match c {
        '.' => '/',
        '/' => '.',
        other => other,
    };
    name.chars().map(swap).collect()
}

/// Whether a name, in which `*` may stand for any part, is that of a sysctl.
fn names(pattern: &str, sysctl: &Sysctl) -> bool {
    let parts = pattern.split('/').zip(sysctl.0.split('/'));
    pattern.split('/').count() == sysctl.0.split('/').count()
        && parts.into_iter().all(|(pattern, part)| pattern == "*" || pattern == part)
}

/// The line that decides about a sysctl: the last that names it, or else the last whose pattern fits.
fn deciding<'a>(settings: &'a [Setting], sysctl: &Sysctl) -> Option<&'a Setting> {
    let of = |exact: bool| {
        settings
            .iter()
            .rev()
            .find(|setting| setting.name.contains('*') != exact && names(&setting.name, sysctl))
    };
    of(true).or_else(|| of(false))
}

pub(super) fn judge(settings: &[Setting], purpose: &Purpose) -> Vec<Finding> {
    let finding = |(sysctl, want): (Sysctl, crate::plan::Want)| {
        let setting = deciding(settings, &sysctl)?;
        let value = setting.value.filter(|value| !want.accepts(*value))?;
        let what = format!("{} sets {sysctl} to {value}, and lvsmesh needs {want}", setting.place);
        let remedy = "remove that line: each boot or `sysctl --system` applies the wrong value until the agent corrects it";
        Some(Finding::warning(Check::Sysctl, what, remedy))
    };
    purpose.sysctls().into_iter().filter_map(finding).collect()
}

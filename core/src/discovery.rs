//! Turns a discovery source's results into the replicated state of a pool.
//!
//! A source that fails, stops responding or returns nothing never empties a serving pool. To empty one, the operator
//! removes the pool from the document.

mod drains;
mod file_sd;
mod instances;
mod maintenance;
mod partial_answers;
mod random_subsets;
mod reported_health;
mod safeguards;
mod warnings;

pub use reported_health::last_reported_unhealthy;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::command::{Discovered, SourceStatus};
use crate::model::{Document, RealServer};

pub use drains::{RemovalTimers, unlisted_reason};
pub use file_sd::{GroupKey, TargetList, is_target, is_weight_label};
pub use file_sd::{Targets, targets};
pub use instances::{InstanceHealth, Instances};
pub use maintenance::drain_for_maintenance;
pub use partial_answers::RecentAnswers;
pub use random_subsets::DnsAnswer;
pub use safeguards::Safeguards;
pub use warnings::Warnings;

/// Removes VIPs and non-unicast addresses from a discovery result. Returns the rest, and one warning per removed
/// address.
///
/// # Errors
///
/// If `result` is an error, or if all addresses were removed. The error is then the first warning.
pub fn filter_usable_real_servers(
    result: Result<Vec<RealServer>, String>,
    document: &Document,
) -> (Result<Vec<RealServer>, String>, Vec<String>) {
    let Ok(found) = result else { return (result, Vec::new()) };
    let vips: BTreeMap<IpAddr, &str> = document
        .vips
        .iter()
        .flat_map(|vip| vip.addresses.iter().map(|&address| (address, vip.name.as_str())))
        .collect();
    let mut warnings = BTreeSet::new();
    let usable: Vec<_> = found
        .into_iter()
        .filter(|server| {
            let address = server.address;
            let is_broadcast = matches!(address, IpAddr::V4(v4) if v4.is_broadcast());
            let reason = if let Some(vip) = vips.get(&address) {
                format!("{address} is an address of VIP group `{vip}`")
            } else if address.is_unspecified() || address.is_multicast() || is_broadcast {
                format!("{address} is not a unicast address")
            } else {
                return true;
            };
            warnings.insert(reason);
            false
        })
        .collect();
    let warnings: Vec<_> = warnings.into_iter().collect();
    match warnings.first() {
        Some(reason) if usable.is_empty() => (Err(reason.clone()), warnings),
        Some(_) | None => (Ok(usable), warnings),
    }
}

/// Combines a discovery result with the pool's `last` replicated state, if any.
///
/// An empty or failed result keeps the last good set and marks it stale, or lost if there is none. For a duplicate real
/// server, the first weight wins.
pub fn merge_discovery_result(
    pool: &str,
    result: Result<Vec<RealServer>, String>,
    last: Option<&Discovered>,
) -> Discovered {
    let result = result.and_then(|found| match found.is_empty() {
        true => Err("the discovery source returned no real servers".to_owned()),
        false => Ok(found),
    });
    let previous = last.map_or(&[][..], |last| &last.real_servers);
    let (status, real_servers) = match result {
        Ok(found) => (SourceStatus::Synced, Instances::healthy(found).into_targets().real_servers),
        Err(failure) if previous.is_empty() => (SourceStatus::Lost(failure), Vec::new()),
        Err(failure) => (SourceStatus::Stale(failure), previous.to_vec()),
    };
    Discovered {
        pool: pool.to_owned(),
        status,
        real_servers,
        unhealthy: BTreeSet::new(),
        unlisted: BTreeSet::new(),
        inherited: BTreeSet::new(),
        awaiting_vip: BTreeSet::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Vip;

    fn real_server(last_octet: u8, port: u16, weight: u32) -> RealServer {
        RealServer::new([192, 0, 2, last_octet].into(), port, weight)
    }

    #[test]
    fn failed_or_empty_result_keeps_last_good_set() {
        let good = Discovered {
            pool: "web".into(),
            status: SourceStatus::Synced,
            real_servers: vec![real_server(3, 80, 1)],
            unhealthy: [].into(),
            unlisted: [].into(),
            inherited: [].into(),
            awaiting_vip: BTreeSet::new(),
        };
        let empty = "the discovery source returned no real servers";
        let stale = |reason: &str| SourceStatus::Stale(reason.into());
        let lost = |reason: &str| SourceStatus::Lost(reason.into());
        #[rustfmt::skip]
        let cases = [
            ("first answer",            Ok(vec![real_server(3, 80, 1)]),                 None,           SourceStatus::Synced,   vec![real_server(3, 80, 1)]),
            ("another set",             Ok(vec![real_server(4, 80, 1)]),                 Some(&good),    SourceStatus::Synced,   vec![real_server(4, 80, 1)]),
            ("sorted",                  Ok(vec![real_server(4, 80, 1), real_server(3, 81, 1), real_server(3, 80, 1)]), None, SourceStatus::Synced, vec![real_server(3, 80, 1), real_server(3, 81, 1), real_server(4, 80, 1)]),
            ("named twice",             Ok(vec![real_server(3, 80, 2), real_server(3, 80, 5)]),   None,           SourceStatus::Synced,   vec![real_server(3, 80, 2)]),
            ("empty, and never good",   Ok(vec![]),                             None,           lost(empty),            vec![]),
            ("empty after good",        Ok(vec![]),                             Some(&good),    stale(empty),           vec![real_server(3, 80, 1)]),
            ("failed, and never good",  Err("no such file".into()),             None,           lost("no such file"),   vec![]),
            ("failed after good",       Err("timed out".into()),                Some(&good),    stale("timed out"),     vec![real_server(3, 80, 1)]),
        ];
        for (reason, result, last, status, real_servers) in cases {
            let expected = Discovered {
                pool: "web".into(),
                status,
                real_servers,
                unhealthy: [].into(),
                unlisted: [].into(),
                inherited: [].into(),
                awaiting_vip: BTreeSet::new(),
            };
            assert_eq!(merge_discovery_result("web", result, last), expected, "{reason}");
        }
    }

    #[test]
    fn vips_and_non_unicast_addresses_are_dropped_with_warning() {
        let vip = Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()]);
        let document = Document { vips: vec![vip], ..Document::default() };
        let unspecified = RealServer::new([0, 0, 0, 0].into(), 80, 1);
        let found = vec![
            real_server(3, 80, 1),
            real_server(100, 80, 1),
            unspecified,
            real_server(100, 81, 1),
        ];
        let (result, warnings) = filter_usable_real_servers(Ok(found), &document);
        assert_eq!(result, Ok(vec![real_server(3, 80, 1)]));
        let reasons =
            ["0.0.0.0 is not a unicast address", "192.0.2.100 is an address of VIP group `web`"];
        assert_eq!(warnings, reasons);
        assert_eq!(
            filter_usable_real_servers(Ok(vec![unspecified]), &document).0,
            Err(reasons[0].to_owned())
        );
        assert_eq!(filter_usable_real_servers(Ok(vec![]), &document), (Ok(vec![]), vec![]));
    }

    #[test]
    fn recovered_source_is_synced_again() {
        let first = merge_discovery_result("web", Ok(vec![real_server(3, 80, 1)]), None);
        let down = merge_discovery_result("web", Err("timed out".into()), Some(&first));
        let twice = merge_discovery_result("web", Err("timed out".into()), Some(&down));
        assert_eq!(twice, down, "the same failure is no news");
        assert_eq!(
            merge_discovery_result("web", Ok(vec![real_server(3, 80, 1)]), Some(&twice)),
            first
        );
    }
}

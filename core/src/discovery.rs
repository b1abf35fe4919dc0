//! What a discovery source's answers mean.
//!
//! *In*: a full snapshot or a failure, and the last good set. *Out*: what is replicated. A source that falls silent, breaks or says that
//! there is nothing never empties a pool that serves: an operator who means it takes the pool out of the document.

mod file_sd;
mod safeguards;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::command::{Discovered, SourceStatus};
use crate::model::{Document, RealServer};

pub use file_sd::{Targets, targets};
pub use safeguards::{SafeguardedResult, Safeguards};

/// Takes out of an answer what can be no real server of this document, and says why, a line for each.
///
/// # Errors
///
/// The answer's own, or the first reason if nothing is left.
pub fn usable(
    answer: Result<Vec<RealServer>, String>,
    document: &Document,
) -> (Result<Vec<RealServer>, String>, Vec<String>) {
    let Ok(found) = answer else { return (answer, Vec::new()) };
    let vips: BTreeMap<IpAddr, &str> = document
        .vips
        .iter()
        .flat_map(|vip| vip.addresses.iter().map(|&address| (address, vip.name.as_str())))
        .collect();
    let mut left_out = BTreeSet::new();
    let usable: Vec<_> = found
        .into_iter()
        .filter(|server| {
            let address = server.address;
            let broadcast = matches!(address, IpAddr::V4(v4) if v4.is_broadcast());
            let why = if let Some(vip) = vips.get(&address) {
                format!("{address} is an address of VIP group `{vip}`")
            } else if address.is_unspecified() || address.is_multicast() || broadcast {
                format!("{address} is not a unicast address")
            } else {
                return true;
            };
            left_out.insert(why);
            false
        })
        .collect();
    let left_out: Vec<_> = left_out.into_iter().collect();
    match left_out.first() {
        Some(why) if usable.is_empty() => (Err(why.clone()), left_out),
        Some(_) | None => (Ok(usable), left_out),
    }
}

/// What a source's answer makes of what was known about the pool. `last`: as replicated, `None` if nothing is.
///
/// An empty answer and a failed one keep the last good set: stale, or lost if there never was one. Real servers that are named twice are
/// taken once, with the weight named first.
#[doc(hidden)]
pub fn digest(
    pool: &str,
    answer: Result<Vec<RealServer>, String>,
    last: Option<&Discovered>,
) -> Discovered {
    let failure = match answer {
        Ok(found) if !found.is_empty() => {
            let mut by_address = BTreeMap::new();
            for real_server in found {
                by_address.entry(real_server.socket_addr()).or_insert(real_server);
            }
            return Discovered {
                pool: pool.to_owned(),
                status: SourceStatus::Synced,
                real_servers: by_address.into_values().collect(),
                unhealthy: BTreeSet::new(),
            };
        }
        Ok(_) => "the discovery source returned no real servers".to_owned(),
        Err(reason) => reason,
    };
    let real_servers = last.map(|last| last.real_servers.clone()).unwrap_or_default();
    let status = if real_servers.is_empty() {
        SourceStatus::Lost(failure)
    } else {
        SourceStatus::Stale(failure)
    };
    Discovered { pool: pool.to_owned(), status, real_servers, unhealthy: BTreeSet::new() }
}

/// Adds which instances the source reports as unhealthy. While it is stale its last report stands. Unless the cluster version makes that `recordable`,
/// they get weight 0.
pub fn note_unhealthy(
    next: &mut Discovered,
    reported: &BTreeSet<SocketAddr>,
    last: Option<&Discovered>,
    recordable: bool,
) {
    let stale = last.filter(|_| next.status != SourceStatus::Synced);
    let reported = stale.map_or(reported, |last| &last.unhealthy);
    for server in next.real_servers.iter_mut().filter(|it| reported.contains(&it.socket_addr())) {
        if recordable {
            next.unhealthy.insert(server.socket_addr());
        } else {
            server.weight = 0;
        }
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use {SafeguardedResult as Taken, Safeguards as Intake};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Vip;

    fn rs(last: u8, port: u16, weight: u32) -> RealServer {
        RealServer::new([192, 0, 2, last].into(), port, weight)
    }

    #[test]
    fn a_pool_follows_good_answers_and_outlives_bad_ones() {
        let good = Discovered {
            pool: "web".into(),
            status: SourceStatus::Synced,
            real_servers: vec![rs(3, 80, 1)],
            unhealthy: [].into(),
        };
        let empty = "the discovery source returned no real servers";
        let stale = |why: &str| SourceStatus::Stale(why.into());
        let lost = |why: &str| SourceStatus::Lost(why.into());
        #[rustfmt::skip]
        let cases = [
            ("first answer",            Ok(vec![rs(3, 80, 1)]),                 None,           SourceStatus::Synced,   vec![rs(3, 80, 1)]),
            ("another set",             Ok(vec![rs(4, 80, 1)]),                 Some(&good),    SourceStatus::Synced,   vec![rs(4, 80, 1)]),
            ("sorted",                  Ok(vec![rs(4, 80, 1), rs(3, 81, 1), rs(3, 80, 1)]), None, SourceStatus::Synced, vec![rs(3, 80, 1), rs(3, 81, 1), rs(4, 80, 1)]),
            ("named twice",             Ok(vec![rs(3, 80, 2), rs(3, 80, 5)]),   None,           SourceStatus::Synced,   vec![rs(3, 80, 2)]),
            ("empty, and never good",   Ok(vec![]),                             None,           lost(empty),            vec![]),
            ("empty after good",        Ok(vec![]),                             Some(&good),    stale(empty),           vec![rs(3, 80, 1)]),
            ("failed, and never good",  Err("no such file".into()),             None,           lost("no such file"),   vec![]),
            ("failed after good",       Err("timed out".into()),                Some(&good),    stale("timed out"),     vec![rs(3, 80, 1)]),
        ];
        for (why, answer, last, status, real_servers) in cases {
            let expected =
                Discovered { pool: "web".into(), status, real_servers, unhealthy: [].into() };
            assert_eq!(digest("web", answer, last), expected, "{why}");
        }
    }

    #[test]
    fn what_can_be_no_real_server_is_left_out_by_name() {
        let vip = Vip::new("web", "eth0", 51, vec![[192, 0, 2, 100].into()]);
        let document = Document { vips: vec![vip], ..Document::default() };
        let nobody = RealServer::new([0, 0, 0, 0].into(), 80, 1);
        let found = vec![rs(3, 80, 1), rs(100, 80, 1), nobody, rs(100, 81, 1)];
        let (answer, left_out) = usable(Ok(found), &document);
        assert_eq!(answer, Ok(vec![rs(3, 80, 1)]));
        let reasons =
            ["0.0.0.0 is not a unicast address", "192.0.2.100 is an address of VIP group `web`"];
        assert_eq!(left_out, reasons);
        assert_eq!(usable(Ok(vec![nobody]), &document).0, Err(reasons[0].to_owned()));
        assert_eq!(usable(Ok(vec![]), &document), (Ok(vec![]), vec![]));
    }

    #[test]
    fn a_source_that_comes_back_is_synced_again() {
        let first = digest("web", Ok(vec![rs(3, 80, 1)]), None);
        let down = digest("web", Err("timed out".into()), Some(&first));
        let twice = digest("web", Err("timed out".into()), Some(&down));
        assert_eq!(twice, down, "the same failure is no news");
        assert_eq!(digest("web", Ok(vec![rs(3, 80, 1)]), Some(&twice)), first);
    }
}

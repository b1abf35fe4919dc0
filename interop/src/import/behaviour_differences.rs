//! Short remarks, shown at the top of the report, on how the fleet will behave differently from the imported setup.

use std::collections::BTreeSet;

use lvsmesh_core::membership::MAX_VOTING_DIRECTORS;
use lvsmesh_core::model::{Attach, Document, Pool, PoolSource, SetName};

pub(super) fn document_remarks(document: &Document) -> Vec<String> {
    routed_groups_remark(document).into_iter().chain(unchecked_pools_remark(document)).collect()
}

fn routed_groups_remark(document: &Document) -> Option<String> {
    let names: Vec<&str> = document.routed().map(|vip| vip.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "{}: routed VIPs need BIRD or FRR on each director, configured as in the package's routing examples; \
             `routed.unserved: withdraw` withdraws a VIP that has no usable real server",
            abbreviate_list(&names)
        )
    })
}

fn unchecked_pools_remark(document: &Document) -> Option<String> {
    // Sorry pools are exempt, because there is no further fallback if a sorry server fails.
    let sorry_pools = document.pools.iter().filter_map(Pool::sorry_pool);
    let sorry_pools: BTreeSet<&str> = sorry_pools.collect();
    let unchecked = document.pools.iter().filter(|pool| {
        pool.checks.is_empty()
            && !sorry_pools.contains(pool.name.as_str())
            && matches!(&pool.source, PoolSource::Listed(listed) if !listed.is_empty())
    });
    let names: Vec<&str> = unchecked.map(|pool| pool.name.as_str()).collect();
    let (pools, have) = if names.len() == 1 { ("pool", "has") } else { ("pools", "have") };
    (!names.is_empty()).then(|| {
        format!(
            "{pools} {} {have} no `check`: a dead real server keeps getting traffic",
            abbreviate_list(&names)
        )
    })
}

/// Returns a remark if standbys have VIPs on `lo`. Call it once each group's `attach` is final.
pub(super) fn standby_remark(document: &Document) -> Option<String> {
    let on_lo = document.vips.iter().filter(|vip| vip.attach == Attach::Responder);
    let names: Vec<&str> = on_lo.map(|vip| vip.name.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "the VIPs of {} are on `lo` of every director: `ip address` shows them on a standby too, and a \
             standby's own connections to them do not reach the holder, so its programs cannot rely on these services. \
             `arp_ignore` is raised, so a link answers ARP only for its own addresses",
            abbreviate_list(&names)
        )
    })
}

/// Returns a remark for each failover set whose groups prefer different directors, because one will hold them all.
pub(super) fn conflicting_preferences_remarks(document: &Document) -> Vec<String> {
    let remark_for = |set: &SetName| {
        let groups_preferring = |name: Option<&String>| {
            let groups = document.groups_in(set).filter(|vip| vip.preference.first() == name);
            groups.map(|vip| vip.name.as_str()).collect::<Vec<_>>()
        };
        let mut preferred = document.groups_in(set).filter_map(|vip| vip.preference.first());
        let first_director = preferred.next()?;
        let other_director = preferred.find(|name| *name != first_director)?;
        Some(format!(
            "the VIP groups prefer different directors, but one director holds them all: `{first_director}` is \
             preferred by {}, `{other_director}` by {}",
            abbreviate_list(&groups_preferring(Some(first_director))),
            abbreviate_list(&groups_preferring(Some(other_director)))
        ))
    };
    document.failover_sets().into_iter().filter_map(remark_for).collect()
}

/// Returns a remark if some of the imported directors could never hold a VIP.
pub(super) fn surplus_directors_remark(document: &Document, directors: usize) -> Option<String> {
    (directors > MAX_VOTING_DIRECTORS && document.held().next().is_some()).then(|| {
        format!(
            "only the five directors that join first vote, and only those hold VIPs; of these {directors}, any other \
             gets a vote only while one of the five is unreachable, whatever its priority and tracked items"
        )
    })
}

/// Joins up to three names and counts the rest: `a`, `a, b`, `a, b, c and 7 more`.
pub(super) fn abbreviate_list(names: &[impl AsRef<str>]) -> String {
    const MAX_LISTED: usize = 3;
    let listed: Vec<&str> = names.iter().take(MAX_LISTED).map(AsRef::as_ref).collect();
    match names.len().saturating_sub(MAX_LISTED) {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{Check, CheckKind, Pool, RealServer, Vip};

    use super::*;

    #[test]
    fn pools_without_health_check_are_reported() {
        let remarks_for = |count: u8| {
            let mut doc = Document::default();
            for index in 0..count {
                let real_servers = vec![RealServer::new([10, 0, 0, index].into(), 80, 1)];
                doc.pools.push(Pool::new(&format!("p{index}"), real_servers));
            }
            let checks = vec![Check::new(CheckKind::Tcp)];
            doc.pools.push(Pool { checks, ..Pool::new("probed", Vec::new()) });
            document_remarks(&doc).join("\n")
        };
        assert_eq!(remarks_for(0), "");
        assert!(remarks_for(1).starts_with("pool p0 has no `check`"), "{}", remarks_for(1));
        assert!(
            remarks_for(5).starts_with("pools p0, p1, p2 and 2 more have no `check`"),
            "{}",
            remarks_for(5)
        );
    }

    #[test]
    fn vip_groups_preferring_different_directors_are_reported() {
        let remark_for = |preferences: [&str; 3]| {
            let vips = preferences.iter().zip(1..).map(|(names, vrid)| {
                let preference = names.split_whitespace().map(str::to_owned).collect();
                Vip { preference, ..Vip::new(&format!("v{vrid}"), "eth0", vrid, Vec::new()) }
            });
            conflicting_preferences_remarks(&Document {
                vips: vips.collect(),
                ..Document::default()
            })
            .concat()
        };
        assert_eq!(remark_for(["a b", "a", ""]), "");
        assert_eq!(
            remark_for(["a b", "b a", "a b"]),
            "the VIP groups prefer different directors, but one director holds them all: `a` is preferred by v1, v3, `b` by v2"
        );
    }
}

//! What the programs that are replaced did and the fleet will not: said first, and in a few lines.

use std::collections::BTreeSet;

use lvsmesh_core::model::{Document, Pool, PoolSource};

/// What the document alone tells, wherever it came from.
pub(super) fn document(document: &Document) -> Vec<String> {
    unprobed(document).into_iter().collect()
}

fn unprobed(document: &Document) -> Option<String> {
    // Nothing is behind a sorry server that could take its place.
    let last = document.pools.iter().filter_map(Pool::sorry_pool);
    let last: BTreeSet<&str> = last.collect();
    let bare = document.pools.iter().filter(|pool| {
        pool.checks.is_empty()
            && !last.contains(pool.name.as_str())
            && matches!(&pool.source, PoolSource::Listed(listed) if !listed.is_empty())
    });
    let names: Vec<&str> = bare.map(|pool| pool.name.as_str()).collect();
    let (pools, have) = if names.len() == 1 { ("pool", "has") } else { ("pools", "have") };
    (!names.is_empty()).then(|| {
        format!(
            "{pools} {} {have} no `check`: a dead real server keeps getting traffic",
            some(&names)
        )
    })
}

/// Groups that were on different machines are on one.
pub(super) fn torn(document: &Document) -> Option<String> {
    let first = |name: Option<&String>| {
        let of = document.vips.iter().filter(|vip| vip.preference.first() == name);
        of.map(|vip| vip.name.as_str()).collect::<Vec<_>>()
    };
    let mut preferred = document.vips.iter().filter_map(|vip| vip.preference.first());
    let one = preferred.next()?;
    let other = preferred.find(|name| *name != one)?;
    Some(format!(
        "the VIP groups prefer different directors, but one director holds them all: `{one}` is preferred by {}, `{other}` by {}",
        some(&first(Some(one))),
        some(&first(Some(other)))
    ))
}

/// `a`, `a, b`, `a, b, c and 7 more`.
pub(super) fn some(names: &[impl AsRef<str>]) -> String {
    const MOST: usize = 3;
    let shown: Vec<&str> = names.iter().take(MOST).map(AsRef::as_ref).collect();
    match names.len().saturating_sub(MOST) {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::{Check, CheckKind, Pool, RealServer, Vip};

    use super::*;

    #[test]
    fn pools_without_a_check_are_named() {
        let said = |count: u8| {
            let mut made = Document::default();
            for last in 0..count {
                let real_servers = vec![RealServer::new([10, 0, 0, last].into(), 80, 1)];
                made.pools.push(Pool::new(&format!("p{last}"), real_servers));
            }
            let checks = vec![Check::new(CheckKind::Tcp)];
            made.pools.push(Pool { checks, ..Pool::new("probed", Vec::new()) });
            document(&made).join("\n")
        };
        assert_eq!(said(0), "");
        assert!(said(1).starts_with("pool p0 has no `check`"), "{}", said(1));
        assert!(said(5).starts_with("pools p0, p1, p2 and 2 more have no `check`"), "{}", said(5));
    }

    #[test]
    fn groups_that_were_apart_are_named() {
        let said = |preferences: [&str; 3]| {
            let vips = preferences.iter().zip(1..).map(|(names, vrid)| {
                let preference = names.split_whitespace().map(str::to_owned).collect();
                Vip { preference, ..Vip::new(&format!("v{vrid}"), "eth0", vrid, Vec::new()) }
            });
            torn(&Document { vips: vips.collect(), ..Document::default() }).unwrap_or_default()
        };
        assert_eq!(said(["a b", "a", ""]), "");
        assert_eq!(
            said(["a b", "b a", "a b"]),
            "the VIP groups prefer different directors, but one director holds them all: `a` is preferred by v1, v3, `b` by v2"
        );
    }
}

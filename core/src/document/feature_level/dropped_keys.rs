//! Finds the keys that an older client drops by removing or renaming the object that has them.

use std::collections::BTreeSet;

use super::{Need, needs};
use crate::document::Fault;
use crate::model::{Document, Pool, Service, Vip};
use crate::version::{LEVEL, UNDECLARED};

/// Returns a warning for each removed object with a key that a client at `level` cannot see.
///
/// # Errors
///
/// If such an object returns under another name, without the key.
pub fn check_dropped_keys(
    sent: &Document,
    current: &Document,
    level: u32,
) -> Result<Vec<String>, Fault> {
    if level >= LEVEL {
        return Ok(Vec::new());
    }
    let hidden = [current, sent].map(|it| {
        Vec::from_iter(needs(it).into_iter().filter(|need| need.level > level.max(UNDECLARED)))
    });
    let same_vip = |a: &Vip, b: &Vip| a.addresses.iter().any(|it| b.addresses.contains(it));
    let same_pool = |a: &Pool, b: &Pool| {
        let mut users = current.services.iter().filter(|it| it.pool == a.name);
        a.source == b.source
            || users
                .any(|old| sent.services.iter().any(|it| it.name == old.name && it.pool == b.name))
    };
    let same_service =
        |a: &Service, b: &Service| a.listen == b.listen && (a.vip == b.vip || a.pool == b.pool);
    Ok([
        check("vips", [&current.vips, &sent.vips], &hidden, |it| &it.name, &same_vip)?,
        check("pools", [&current.pools, &sent.pools], &hidden, |it| &it.name, &same_pool)?,
        check(
            "services",
            [&current.services, &sent.services],
            &hidden,
            |it| &it.name,
            &same_service,
        )?,
    ]
    .concat())
}

fn check<T>(
    list: &str,
    [current, sent]: [&[T]; 2],
    [current_keys, sent_keys]: &[Vec<Need>; 2],
    name: fn(&T) -> &String,
    is_same: &dyn Fn(&T, &T) -> bool,
) -> Result<Vec<String>, Fault> {
    let first_key = |keys: &[Need], index: usize| {
        let prefix = format!("{list}[{index}].");
        keys.iter().find_map(|need| Some(need.path.strip_prefix(&prefix)?.to_owned()))
    };
    let [old_names, new_names] =
        [current, sent].map(|all| BTreeSet::from_iter(all.iter().map(name)));
    let mut warnings = Vec::new();
    for (index, old) in current.iter().enumerate().filter(|(_, it)| !new_names.contains(name(it))) {
        let Some(key) = first_key(current_keys, index) else { continue };
        let loss = format!("`{key}` of {list}/{}, which this client is too old to show", name(old));
        match sent.iter().position(|new| !old_names.contains(name(new)) && is_same(old, new)) {
            // A generic gRPC client may send such keys itself.
            Some(index) if first_key(sent_keys, index).is_some() => {}
            Some(index) => {
                let (path, hint) =
                    (format!("{list}[{index}].name"), Some("upgrade lvsctl".to_owned()));
                return Err(Fault {
                    path,
                    message: format!("the new name would drop {loss}"),
                    hint,
                });
            }
            None => warnings.push(format!("the change also removes {loss}")),
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::SetName;

    #[test]
    fn rename_that_drops_a_hidden_key_is_refused_and_a_removal_warns() {
        let document = |name: &str, host: u8, set: &str| {
            let group = Vip::new(name, "eth0", 1, vec![[192, 0, 2, host].into()]);
            Document {
                vips: vec![Vip { failover_set: SetName::new(set), ..group }],
                ..Document::default()
            }
        };
        let check =
            |sent: Document, level: u32| check_dropped_keys(&sent, &document("a", 1, "db"), level);
        assert!(
            check(document("b", 1, ""), 5)
                .unwrap_err()
                .message
                .contains("`failover_set` of vips/a")
        );
        assert_eq!(check(document("b", 2, ""), 5).unwrap().len(), 1);
        assert_eq!(check(document("b", 1, ""), 6), Ok(Vec::new()));
        assert_eq!(check(document("b", 1, "db"), UNDECLARED), Ok(Vec::new()));
    }
}

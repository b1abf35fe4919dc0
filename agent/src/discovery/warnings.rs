//! What the sources of pools say that cannot be used, for the status of the node that asks them.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::watch;

/// By pool, a line for each thing. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SourceWarnings(Arc<watch::Sender<BTreeMap<String, Vec<String>>>>);

impl Default for SourceWarnings {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(BTreeMap::new())))
    }
}

impl SourceWarnings {
    /// Takes the place of what was said of that pool. Returns whether it is news.
    pub(crate) fn say(&self, pool: &str, lines: &[String]) -> bool {
        self.0.send_if_modified(|all| {
            if all.get(pool).map_or(&[][..], Vec::as_slice) == lines {
                return false;
            }
            match lines {
                [] => all.remove(pool),
                _ => all.insert(pool.to_owned(), lines.to_vec()),
            };
            true
        })
    }

    /// Keeps what was said of these pools.
    pub(crate) fn retain(&self, pools: impl Fn(&str) -> bool) {
        self.0.send_modify(|all| all.retain(|pool, _| pools(pool)));
    }

    /// A line for each pool.
    #[must_use]
    pub fn shown(&self) -> Vec<String> {
        let line = |(pool, lines): (&String, &Vec<String>)| {
            let first = lines.first()?;
            Some(match lines.len() - 1 {
                0 => format!("pool `{pool}`: ignored in the discovery result: {first}"),
                more => format!(
                    "pool `{pool}`: ignored in the discovery result: {first}; and {more} more: see the log"
                ),
            })
        };
        self.0.borrow().iter().filter_map(line).collect()
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use SourceWarnings as Remarks;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_has_one_line_whatever_its_source_says() {
        let (remarks, one) = (SourceWarnings::default(), ["[0].colour".to_owned()]);
        assert!(remarks.say("web", &one) && !remarks.say("web", &one));
        assert!(remarks.say("mail", &vec!["[0].port".to_owned(); 9]));
        let shown = remarks.shown();
        assert_eq!(shown[1], "pool `web`: ignored in the discovery result: [0].colour");
        assert!(shown[0].ends_with("[0].port; and 8 more: see the log"), "{shown:?}");
        assert!(remarks.say("mail", &[]));
        remarks.retain(|pool| pool != "web");
        assert_eq!(remarks.shown(), [""; 0]);
    }
}

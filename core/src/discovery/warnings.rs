//! Warnings about one discovery result. A source may repeat a mistake a million times, so only the first are kept.

use crate::model::text::shorten_message;

const MAX_KEPT: usize = 100;

/// The first warnings about a discovery result, and the number of the others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Warnings {
    pub kept: Vec<String>,
    pub omitted: usize,
}

impl Warnings {
    /// Counts a warning. Calls `describe` only if the warning is kept.
    pub fn add(&mut self, describe: impl FnOnce() -> String) {
        if self.kept.len() < MAX_KEPT {
            self.kept.push(shorten_message(describe()));
        } else {
            self.omitted += 1;
        }
    }

    pub fn append(&mut self, other: Self) {
        self.extend(other.kept);
        self.omitted += other.omitted;
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.kept.len() + self.omitted
    }
}

impl Extend<String> for Warnings {
    fn extend<I: IntoIterator<Item = String>>(&mut self, warnings: I) {
        for warning in warnings {
            self.add(|| warning);
        }
    }
}

impl FromIterator<String> for Warnings {
    fn from_iter<I: IntoIterator<Item = String>>(lines: I) -> Self {
        let mut warnings = Self::default();
        warnings.extend(lines);
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appended_warnings_keep_their_order_and_their_count() {
        let numbered = |numbers: std::ops::Range<u32>| numbers.map(|it| it.to_string());
        let mut warnings: Warnings = numbered(0..60).collect();
        warnings.append(numbered(60..1000).collect());
        assert_eq!(warnings.kept, numbered(0..100).collect::<Vec<_>>());
        assert_eq!(warnings.count(), 1000);
    }
}

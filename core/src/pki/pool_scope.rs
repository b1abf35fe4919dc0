//! The pools to which a team's login is limited.

use std::fmt;
use std::str::FromStr;

use super::join_tokens::matches_pattern;

/// Maximum length of a scope, in bytes.
const MAX_LEN: usize = 1000;

/// Patterns of pool names, separated by commas, with `*` as a wildcard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolScope(String);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid pool pattern `{0}`: expected names with `*` as a wildcard, separated by commas, up to {MAX_LEN} bytes"
)]
pub struct InvalidPoolScope(String);

impl PoolScope {
    #[must_use]
    pub fn includes(&self, pool: &str) -> bool {
        self.0.split(',').any(|pattern| matches_pattern(pattern, pool))
    }
}

impl FromStr for PoolScope {
    type Err = InvalidPoolScope;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let patterns: Vec<&str> = text.split(',').map(str::trim).collect();
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-*".contains(c);
        let is_pattern = |pattern: &&str| !pattern.is_empty() && pattern.chars().all(is_allowed);
        if text.len() <= MAX_LEN && patterns.iter().all(is_pattern) {
            Ok(Self(patterns.join(",")))
        } else {
            Err(InvalidPoolScope(text.chars().take(MAX_LEN).collect()))
        }
    }
}

impl fmt::Display for PoolScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scope_includes_the_pools_that_match_one_of_its_patterns() {
        let scope: PoolScope = "shop-*, cart".parse().unwrap();
        let included = ["shop-web", "cart", "shop", "carts"].map(|pool| scope.includes(pool));
        assert_eq!(included, [true, true, false, false]);
        assert_eq!(scope.to_string(), "shop-*,cart");
    }

    #[test]
    fn empty_or_malformed_pattern_is_rejected() {
        for text in ["", "a,", "Shop", "a/b", "a\nb", &"a".repeat(MAX_LEN + 1)] {
            assert!(text.parse::<PoolScope>().is_err(), "{text}");
        }
    }
}

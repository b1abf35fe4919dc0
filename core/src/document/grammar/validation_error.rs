//! Validation errors and spelling suggestions.

/// One validation error in a document.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fault {
    /// Path of the invalid value: `services[0].scheduler`; empty for the whole document.
    pub path: String,
    /// Description of the error, with the value and the limit.
    pub message: String,
    /// A suggested fix, if the message alone is not enough.
    pub hint: Option<String>,
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.message)?;
        self.hint.as_ref().map_or(Ok(()), |hint| write!(f, "; {hint}"))
    }
}

/// The first faults of a document, and the number of all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstFaults {
    pub faults: Vec<Fault>,
    pub count: usize,
}

/// Collects faults in the order in which they are found.
#[derive(Debug, Default)]
pub struct Faults(pub Vec<Fault>);

impl Faults {
    pub fn add(&mut self, path: &str, message: impl Into<String>) {
        self.0.push(Fault { path: path.to_owned(), message: message.into(), hint: None });
    }

    /// Adds a fault with a suggested fix.
    pub fn hint(&mut self, path: &str, message: impl Into<String>, hint: impl Into<String>) {
        self.add(path, message);
        if let Some(last) = self.0.last_mut() {
            last.hint = Some(hint.into());
        }
    }
}

/// Returns the most likely correction of `input`: the only candidate with that prefix, or else the closest within one
/// edit (two for longer words).
pub fn nearest<'a>(input: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let input = input.to_lowercase().replace(' ', "_");
    let candidates: Vec<_> = candidates.into_iter().collect();
    let mut prefix_matches = candidates.iter().filter(|candidate| candidate.starts_with(&input));
    if let (3.., Some(only), None) = (input.len(), prefix_matches.next(), prefix_matches.next()) {
        return Some(only);
    }
    let max_distance = if input.len() < 3 { 0 } else { 1 + usize::from(input.len() > 5) };
    let length = input.chars().count();
    candidates
        .into_iter()
        // The distance is at least the difference in length, which costs far less to compute.
        .filter(|candidate| candidate.chars().count().abs_diff(length) <= max_distance)
        .map(|candidate| (strsim::osa_distance(&input, candidate), candidate))
        .filter(|&(distance, _)| distance <= max_distance)
        .min_by_key(|&(distance, _)| distance)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_suggests_correction_for_misspelled_word() {
        let words = ["rr", "wrr", "wlc", "lblcr", "scheduler", "real_servers"];
        #[rustfmt::skip]
        let cases = [
            // input            expected
            ("wlcc",            Some("wlc")),
            ("wcl",             Some("wlc")),
            ("WLC",             Some("wlc")),
            ("RR",              Some("rr")),
            ("sched",           Some("scheduler")),
            ("shceduler",       Some("scheduler")),
            ("real servers",    Some("real_servers")),
            ("realserver",      Some("real_servers")),
            ("xx",              None),
            ("roundrobin",      None),
            ("",                None),
        ];
        for (input, expected) in cases {
            assert_eq!(nearest(input, words), expected, "{input:?}");
        }
    }
}

//! `telemetry.log`: what is logged, in the words that people know for it.

use lvsmesh_core::document::reading::nearest;
use tracing_subscriber::EnvFilter;

use super::toml_reader::text;

const LEVELS: [&str; 6] = ["error", "warn", "info", "debug", "trace", "off"];

/// Levels of syslog and of other programs.
const MEANT: [(&str, &str); 8] = [
    ("emerg", "error"),
    ("alert", "error"),
    ("crit", "error"),
    ("critical", "error"),
    ("fatal", "error"),
    ("err", "error"),
    ("warning", "warn"),
    ("notice", "info"),
];

/// Reads directives such as `info,lvsmesh_agent::raft=debug`.
pub(super) fn directives(value: toml::Value) -> Result<String, String> {
    let given = text(value)?;
    // With fields of spans, commas and equals signs have other meanings.
    let directives = if given.contains(['[', '{']) {
        given.clone()
    } else {
        let mut all: Vec<String> = given.split(',').map(directive).collect();
        // A word such as `verbose` counts as a module, and would silence all others.
        let bare = || all.iter().filter(|it| !it.is_empty() && !it.contains('='));
        if bare().next().is_some() && !bare().any(|word| LEVELS.contains(&word.as_str())) {
            all.insert(0, "info".to_owned());
        }
        all.join(",")
    };
    match EnvFilter::try_new(&directives) {
        Ok(_) => Ok(directives),
        Err(error) => Err(format!("invalid log filter `{given}`: {error}")),
    }
}

fn directive(given: &str) -> String {
    match given.trim().split_once('=') {
        Some((module, word)) => format!("{}={}", module.trim(), level(word.trim()).unwrap_or(word)),
        // Without a level it is a module, of which everything is logged, unless it is a level that is misspelt.
        None => level(given.trim()).unwrap_or(given.trim()).to_owned(),
    }
}

fn level(word: &str) -> Option<&'static str> {
    let meant = MEANT.iter().find(|(other, _)| word.eq_ignore_ascii_case(other));
    meant.map(|(_, level)| *level).or_else(|| nearest(word, LEVELS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_level_is_known_by_its_other_names_too() {
        #[rustfmt::skip]
        let cases = [
            ("info",                            "info"),
            ("WARNING",                         "warn"),
            ("Notice",                          "info"),
            ("inof",                            "info"),
            ("debug, lvsmesh_agent=warning",    "debug,lvsmesh_agent=warn"),
            ("info,lvsmesh_agent::raft=trace",  "info,lvsmesh_agent::raft=trace"),
            // Modules.
            ("hyper",                           "info,hyper"),
            ("verbose",                         "info,verbose"),
            ("warn,lvsmesh_agent::raft",        "warn,lvsmesh_agent::raft"),
            ("[raft.apply{entry=1}]=debug",     "[raft.apply{entry=1}]=debug"),
            ("",                                ""),
        ];
        for (given, expected) in cases {
            assert_eq!(directives(given.into()).as_deref(), Ok(expected), "{given}");
        }
        assert!(directives("a=b=c".into()).unwrap_err().starts_with("invalid log filter `a=b=c`"));
    }
}

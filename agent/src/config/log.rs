//! `telemetry.log`: parses the log filter, accepting syslog's names for the levels.

use tracing_subscriber::filter::{EnvFilter, LevelFilter};

use super::errors::ValueError;
use super::toml_reader::parse_string;

/// Level names of syslog and other programs, each with its `tracing` level.
const LEVEL_ALIASES: [(&str, &str); 8] = [
    ("emerg", "error"),
    ("alert", "error"),
    ("crit", "error"),
    ("critical", "error"),
    ("fatal", "error"),
    ("err", "error"),
    ("warning", "warn"),
    ("notice", "info"),
];

/// Parses filter directives such as `info,lvsmesh_agent::raft=debug`.
pub(super) fn parse_log_filter(value: toml::Value) -> Result<String, ValueError> {
    let input = parse_string(value)?;
    // Leave span filters unchanged, because commas and equals signs have another meaning in them.
    let directives = if input.contains(['[', '{']) {
        input.clone()
    } else {
        let mut normalized: Vec<String> = input.split(',').map(normalize_directive).collect();
        // A bare word such as `verbose` counts as a module name, and without a default level would silence all other
        // modules.
        let bare_words = || normalized.iter().filter(|it| !it.is_empty() && !it.contains('='));
        if bare_words().next().is_some()
            && !bare_words().any(|word| word.parse::<LevelFilter>().is_ok())
        {
            normalized.insert(0, "info".to_owned());
        }
        normalized.join(",")
    };
    match EnvFilter::try_new(&directives) {
        Ok(_) => Ok(directives),
        Err(cause) => Err(ValueError::LogFilter { text: input, cause }),
    }
}

fn normalize_directive(input: &str) -> String {
    match input.trim().split_once('=') {
        Some((module, level)) => format!("{}={}", module.trim(), resolve_alias(level.trim())),
        // A bare word is a level, or else a module to log at all levels.
        None => resolve_alias(input.trim()).to_owned(),
    }
}

fn resolve_alias(word: &str) -> &str {
    let alias = LEVEL_ALIASES.iter().find(|(name, _)| word.eq_ignore_ascii_case(name));
    alias.map_or(word, |(_, level)| level)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn level_aliases_are_normalized() {
        #[rustfmt::skip]
        let cases = [
            ("info",                            "info"),
            ("WARNING",                         "warn"),
            ("Notice",                          "info"),
            ("DEBUG",                           "DEBUG"),
            ("debug, lvsmesh_agent=warning",    "debug,lvsmesh_agent=warn"),
            ("info,lvsmesh_agent::raft=trace",  "info,lvsmesh_agent::raft=trace"),
            // Modules.
            ("hyper",                           "info,hyper"),
            ("verbose",                         "info,verbose"),
            ("warn,lvsmesh_agent::raft",        "warn,lvsmesh_agent::raft"),
            ("[raft.apply{entry=1}]=debug",     "[raft.apply{entry=1}]=debug"),
            ("",                                ""),
        ];
        let parse = |input: &str| parse_log_filter(input.into()).map_err(|error| error.to_string());
        for (input, expected) in cases {
            assert_eq!(parse(input).as_deref(), Ok(expected), "{input}");
        }
        assert!(parse("a=b=c").unwrap_err().starts_with("invalid log filter `a=b=c`"));
        assert!(parse("hyper=inof").unwrap_err().contains("expected one of"));
    }
}

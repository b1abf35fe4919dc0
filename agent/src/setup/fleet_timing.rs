//! Gives a joining machine without a timing of its own the timing of the fleet's leader.

use std::path::Path;

use lvsmesh_core::error_chain::chain;
use lvsmesh_proto::internal::v1::TimingKeys;
use toml_edit::Value;

use super::config_edits::with_beat_keys;
use super::config_file::{encode, read_text, replace_file};
use crate::config::{self, Config, timing_keys};
use crate::node::private_file;

/// Stores the fleet's timing, unless `config`, which was loaded from `path`, has one. A failure is only a warning,
/// because the machine is already a member, and can take part with any timing.
pub(super) fn adopt_timing(config: &Config, path: &Path, keys: &TimingKeys) {
    if timing_keys(&config.beat.timing).is_some() {
        return;
    }
    if let Err(reason) = store_timing(config, path, &toml_values(keys)) {
        tracing::warn!("cannot take the fleet's timing: {reason}; copy `[beat]` from another node");
    }
}

fn toml_values(keys: &TimingKeys) -> Vec<(&'static str, Value)> {
    if !keys.profile.is_empty() {
        return vec![("profile", keys.profile.as_str().into())];
    }
    [("promise_ms", keys.promise_ms), ("lease_ms", keys.lease_ms), ("beat_ms", keys.beat_ms)]
        .into_iter()
        .filter(|(_, millis)| *millis > 0)
        .map(|(key, millis)| (key, i64::from(millis).into()))
        .collect()
}

/// Writes to `agent.toml`, or to the data directory if that file has `[join]` or is read-only.
fn store_timing(config: &Config, path: &Path, values: &[(&str, Value)]) -> Result<(), String> {
    // A later release may have a profile that would keep this one from starting.
    let sample = "name = 'n'\nroles = ['director']\naddresses = ['192.0.2.1']\n";
    Config::read(&with_beat_keys(sample, values)?)
        .map_err(|_faults| "this version does not support it".to_owned())?;
    let edit_config_file = || {
        let text = read_text(path).ok()?;
        let text = with_beat_keys(text.trim_start_matches('\u{feff}'), values).ok()?;
        replace_file(path, &encode(&text)).ok()
    };
    let derived_keys = config::derived_keys_path(&config.data_dir);
    let written = if config.join.is_none() && edit_config_file().is_some() {
        path
    } else {
        let text = with_beat_keys(&read_text(&derived_keys).unwrap_or_default(), values)?;
        private_file::write(&derived_keys, &text).map_err(|error| chain(&error))?;
        &derived_keys
    };
    tracing::info!("the fleet's timing was written to `[beat]` in {}", written.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::lease::Timing;

    use super::*;

    const NODE: &str = "name = 'lvs-1'\nroles = ['director']\naddresses = ['192.0.2.1']\n";

    fn timing_of(beat: &str) -> Timing {
        Config::read(&format!("{NODE}[beat]\n{beat}")).unwrap().beat.timing
    }

    /// Returns the timing of a machine with `sections` after it has joined, and whether its file was changed.
    fn join(sections: &str, keys: &TimingKeys) -> (Timing, bool) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("agent.toml");
        let text = format!("{NODE}data_dir = {:?}\n{sections}", dir.path());
        std::fs::write(&path, &text).unwrap();
        adopt_timing(&Config::load(&path).unwrap(), &path, keys);
        (Config::load(&path).unwrap().beat.timing, read_text(&path).unwrap() != text)
    }

    #[test]
    fn machine_without_a_timing_takes_the_leaders() {
        assert_eq!(timing_keys(&timing_of("realtime = true")), None);
        for beat in [
            "profile = 'default'",
            "profile = 'wan'",
            "profile = 'adaptive'",
            "promise_ms = 333",
            "profile = 'fast'\nbeat_ms = 10",
        ] {
            let leaders = timing_of(beat);
            let keys = timing_keys(&leaders).unwrap();
            assert_eq!(join("", &keys), (leaders, true), "{beat}");
            let automatic = "[join]\npeers = ['192.0.2.2']\n[beat]\ngate = false\n";
            assert_eq!(join(automatic, &keys), (leaders, false), "{beat}");
        }
    }

    #[test]
    fn own_timing_is_kept_and_an_unknown_profile_is_ignored() {
        let profile = |name: &str| TimingKeys { profile: name.into(), ..TimingKeys::default() };
        let own = "profile = 'fast'";
        assert_eq!(join(&format!("[beat]\n{own}"), &profile("wan")), (timing_of(own), false));
        assert_eq!(join("", &profile("lunar")), (timing_of(""), false));
    }
}

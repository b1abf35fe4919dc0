//! Chooses the timing of a machine whose `agent.toml` has none: by its hardware in a new fleet, or else the leader's.
//!
//! The choice is stored in the data directory, because `agent.toml` may be read-only or managed by another program.

use std::path::Path;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::lease::Profile;
use lvsmesh_proto::internal::v1::TimingKeys;
use toml_edit::Value;

use super::config_edits::with_beat_keys;
use super::config_file::read_text;
use crate::config::{self, Config};
use crate::node::private_file;

/// Stores the timing for the first node of a fleet. Returns the profile, if one was chosen and is in effect.
pub(super) fn choose_timing(data_dir: &Path, path: &Path, is_virtual: bool) -> Option<Profile> {
    let profile = is_virtual.then_some(Profile::Relaxed);
    let keys = profile.map(|it| TimingKeys { profile: it.name().into(), ..TimingKeys::default() });
    let is_stored = adopt_timing(data_dir, path, keys.as_ref());
    profile.filter(|_| is_stored)
}

/// Replaces the stored timing with `keys`, unless the `agent.toml` at `path` has a timing. Returns whether `keys` are
/// in effect. A failure is only a warning, because a member can take part with any timing.
pub(super) fn adopt_timing(data_dir: &Path, path: &Path, keys: Option<&TimingKeys>) -> bool {
    let keys = keys.filter(|_| !config::read_table(path).is_ok_and(|it| config::sets_timing(&it)));
    match store_timing(data_dir, &keys.map_or_default(toml_values)) {
        Ok(()) => keys.is_some(),
        Err(reason) => {
            tracing::warn!("cannot store the fleet's timing: {reason}; set `[beat]` in agent.toml");
            false
        }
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

fn store_timing(data_dir: &Path, values: &[(&str, Value)]) -> Result<(), String> {
    // A later release may have a profile that would keep this one from starting.
    let sample = "name = 'n'\nroles = ['director']\naddresses = ['192.0.2.1']\n";
    Config::read(&with_beat_keys(sample, values)?)
        .map_err(|_faults| "this version does not support it".to_owned())?;
    let path = config::derived_keys_path(data_dir);
    let old = read_text(&path).unwrap_or_default();
    let new = with_beat_keys(&old, values)?;
    if new == old {
        return Ok(());
    }
    private_file::write(&path, &new).map_err(|error| chain(&error))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use lvsmesh_core::lease::Timing;
    use tempfile::TempDir;

    use super::*;
    use crate::config::timing_keys;

    const NODE: &str = "name = 'lvs-1'\nroles = ['director']\naddresses = ['192.0.2.1']\n";

    fn timing_of(beat: &str) -> Timing {
        Config::read(&format!("{NODE}[beat]\n{beat}")).unwrap().beat.timing
    }

    /// A data directory, and an `agent.toml` that must stay as it is.
    struct Files {
        dir: TempDir,
        path: PathBuf,
        text: String,
    }

    impl Files {
        fn new(sections: &str) -> Self {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("agent.toml");
            let text = format!("{NODE}data_dir = {:?}\n{sections}", dir.path());
            std::fs::write(&path, &text).unwrap();
            Self { dir, path, text }
        }

        fn timing(&self) -> Timing {
            assert_eq!(read_text(&self.path).unwrap(), self.text);
            Config::load(&self.path).unwrap().beat.timing
        }

        fn init(&self, is_virtual: bool) -> (Option<Profile>, Timing) {
            (choose_timing(self.dir.path(), &self.path, is_virtual), self.timing())
        }

        fn join(&self, keys: Option<&TimingKeys>) -> Timing {
            adopt_timing(self.dir.path(), &self.path, keys);
            self.timing()
        }
    }

    #[test]
    fn first_node_without_a_timing_is_relaxed_only_under_a_hypervisor() {
        let relaxed = (Some(Profile::Relaxed), timing_of("profile = 'relaxed'"));
        assert_eq!(Files::new("").init(true), relaxed);
        assert_eq!(Files::new("[beat]\nrealtime = true").init(true), relaxed);
        assert_eq!(Files::new("").init(false), (None, timing_of("")));
        for own in ["profile = 'default'", "promise_ms = 300"] {
            assert_eq!(Files::new(&format!("[beat]\n{own}")).init(true), (None, timing_of(own)));
        }
    }

    #[test]
    fn timing_that_is_added_to_the_config_file_replaces_the_stored_one() {
        for own in ["profile = 'default'", "beat_ms = 20"] {
            let files = Files::new("");
            files.init(true);
            std::fs::write(&files.path, format!("{}[beat]\n{own}", files.text)).unwrap();
            assert_eq!(Config::load(&files.path).unwrap().beat.timing, timing_of(own));
        }
    }

    #[test]
    fn machine_without_a_timing_takes_the_leaders_at_every_join() {
        assert_eq!(timing_keys(&timing_of("realtime = true")), None);
        for files in [Files::new(""), Files::new("[beat]\ngate = false\n")] {
            for beat in [
                "profile = 'default'",
                "profile = 'wan'",
                "promise_ms = 333",
                "profile = 'adaptive'",
                "profile = 'fast'\nbeat_ms = 10",
                "",
            ] {
                let leaders = timing_of(beat);
                assert_eq!(files.join(timing_keys(&leaders).as_ref()), leaders, "{beat}");
            }
        }
    }

    #[test]
    fn own_timing_is_kept_and_an_unknown_profile_is_ignored() {
        let profile = |name: &str| TimingKeys { profile: name.into(), ..TimingKeys::default() };
        let own = "profile = 'fast'";
        let files = Files::new(&format!("[beat]\n{own}"));
        assert_eq!(files.join(Some(&profile("wan"))), timing_of(own));
        assert_eq!(Files::new("").join(Some(&profile("lunar"))), timing_of(""));
    }
}

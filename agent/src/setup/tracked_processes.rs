//! Warns of tracked processes that do not run, because their names are easy to get wrong.

use crate::config::{Config, Target};
use crate::health::track::process::find_matching;

/// Covers the whole file, since an item may be left from an earlier attempt. It refuses nothing, because the program
/// may be started later.
pub fn warn_of_missing_processes(config: &Config) {
    for (name, item) in &config.track.items {
        let Target::Process(process) = &item.target else { continue };
        if !process.quorum.contains(&0) && find_matching(process, Vec::new()).is_empty() {
            tracing::warn!(
                "the tracked process `{}` is not running; start it, or correct [track.process.{name}] in agent.toml, \
                 which needs a name as `ps -e -o comm` shows it",
                process.name
            );
        }
    }
}

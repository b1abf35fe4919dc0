//! The status of each tracked item, for `lvsctl status` and the web UI.

use std::collections::BTreeMap;

use lvsmesh_proto::internal::status::TrackResult;
use lvsmesh_proto::v1;

use super::results::{Reading, TrackedResults};
use crate::config::{Target, Track, Tracker};

/// What is known about each tracked item besides its [`Reading`], by name.
pub(crate) type ItemDetails = BTreeMap<String, ItemDetail>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ItemDetail {
    /// When the result last changed, in Unix milliseconds.
    pub(super) since_unix_ms: u64,
    /// The error of the check that made the item fail.
    pub(super) error: Option<String>,
}

/// Returns an item's result, and its warning if it fails.
pub(super) fn result_of(reading: Option<&Reading>) -> (TrackResult, Option<&String>) {
    match reading {
        None | Some(Reading::Pending | Reading::Excludes(None)) => (TrackResult::Pending, None),
        Some(Reading::Adds(_, None)) => (TrackResult::Passing, None),
        Some(
            Reading::Adds(_, Some(warning))
            | Reading::Fails(warning)
            | Reading::Excludes(Some(warning)),
        ) => (TrackResult::Failing, Some(warning)),
    }
}

/// Returns the status of every item in `track`.
pub(crate) fn item_statuses(
    track: &Track,
    readings: &TrackedResults,
    details: &ItemDetails,
) -> Vec<v1::TrackedItem> {
    let status = |(name, tracker): (&String, &Tracker)| {
        let (result, warning) = result_of(readings.0.get(name));
        let ItemDetail { since_unix_ms, error } = details.get(name).cloned().unwrap_or_default();
        let error = error.map(|error| without_item_name(&error, name, &tracker.target));
        v1::TrackedItem {
            kind: kind(&tracker.target).to_owned(),
            name: name.clone(),
            result: result.name().to_owned(),
            reason: warning.map_or_default(|it| error.unwrap_or_else(|| it.clone())),
            since_unix_ms,
            mandatory: tracker.mandatory,
            weight: tracker.weight,
        }
    };
    track.items.iter().map(status).collect()
}

const fn kind(target: &Target) -> &'static str {
    match target {
        Target::Command => "command",
        Target::Script(_) => "script",
        Target::Process(_) => "process",
        Target::File(_) => "file",
        Target::Interface(_) => "interface",
        Target::Port(_) => "port",
    }
}

/// Removes the item's name from the start of `error`, and the quotes around the name of a process.
fn without_item_name(error: &str, name: &str, target: &Target) -> String {
    let error = error.strip_prefix(&format!("`{name}`: ")).unwrap_or(error);
    if let Target::Process(process) = target {
        error.replace(&format!("`{}`", process.name), &process.name)
    } else {
        error.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn every_item_has_a_result_and_a_failure_has_a_plain_reason() {
        let text = "name = 'lvs-1'\nroles = ['director']\naddresses = ['192.0.2.1']\n\
                    [track.process.haproxy]\nprocess = 'haproxy'\n\
                    [track.interface.uplink]\ninterface = 'eth1'\nweight = 10\n\
                    [track.port.web]\naddress = '127.0.0.1:80'\nmandatory = true\n";
        let track = Config::read(text).unwrap().track;
        let mut readings = TrackedResults::initial(&track);
        readings.0.insert("haproxy".into(), Reading::Fails("a tracked process fails".into()));
        readings.0.insert("uplink".into(), Reading::Adds(10, None));
        let error = Some("no `haproxy` process is running".into());
        let details =
            ItemDetails::from([("haproxy".into(), ItemDetail { since_unix_ms: 7, error })]);
        let line = |it: v1::TrackedItem| {
            let v1::TrackedItem { kind, name, result, reason, since_unix_ms, mandatory, weight } =
                it;
            format!("{kind} {name} {result} {since_unix_ms} {mandatory} {weight} [{reason}]")
        };
        assert_eq!(
            item_statuses(&track, &readings, &details).into_iter().map(line).collect::<Vec<_>>(),
            [
                "process haproxy failing 7 false 0 [no haproxy process is running]",
                "interface uplink passing 0 false 10 []",
                "port web pending 0 true 0 []",
            ]
        );
    }
}

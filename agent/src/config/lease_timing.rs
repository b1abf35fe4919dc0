//! `[beat]`: the lease's timing and the lease thread's scheduling policy.

use std::time::Duration;

use lvsmesh_core::lease::{Adaptive, Profile, RuleBroken, Span, Timing};
use lvsmesh_proto::internal::v1::TimingKeys;

use super::errors::{DurationError, KeyError, ValueError};
use super::toml_reader::{Section, parse_bool, parse_string};

/// The lease's timing and scheduling.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Beat {
    /// The lease protocol's durations. They must be the same on every node.
    pub timing: Timing,
    /// Whether the lease thread requests `SCHED_RR`.
    pub realtime: bool,
    /// Whether to use the egress filter, if the kernel supports it, to drop VIP announcements after the lease expires.
    pub gate: bool,
}

impl Beat {
    /// Returns the profile's name, or the promise if no profile has it.
    pub(crate) fn profile_name(&self) -> String {
        if self.timing.adaptive.is_some() {
            return ADAPTIVE_PROFILE.to_owned();
        }
        let promise = self.timing.span.promise;
        let profile = Profile::ALL.into_iter().find(|it| it.span().promise == promise);
        profile.map_or_else(
            || format!("promise_ms = {}", promise.as_millis()),
            |it| it.name().to_owned(),
        )
    }
}

/// Name of the profile in which the holder chooses the timing automatically.
const ADAPTIVE_PROFILE: &str = "adaptive";

/// Whether the `[beat]` of `file` has a key that sets the timing.
pub(crate) fn sets_timing(file: &toml::Table) -> bool {
    let keys = ["profile", "promise_ms", "lease_ms", "beat_ms"];
    file.get("beat").is_some_and(|beat| keys.iter().any(|key| beat.get(key).is_some()))
}

/// Adds the timing that `init` or `join` has stored to the `[beat]` of `file`, unless that sets a timing.
pub(super) fn add_inherited_timing(file: &mut toml::Table, derived_keys: &toml::Table) {
    if sets_timing(file) {
        return;
    }
    let inherited = derived_keys.get("beat").and_then(toml::Value::as_table);
    let own = file.get_mut("beat").and_then(toml::Value::as_table_mut);
    if let Some((own, inherited)) = own.zip(inherited) {
        own.extend(inherited.clone());
    }
}

/// Reads `[beat]`. Returns `None` if the timing is invalid.
pub(super) fn read_section(mut section: Section<'_>) -> Option<Beat> {
    let faults_before = section.fault_count();
    let choice = section.read_optional("profile", parse_profile);
    let promise = section.read_optional("promise_ms", parse_millis);
    let lease = section.read_optional("lease_ms", parse_millis);
    let beat = section.read_optional("beat_ms", parse_millis);
    let realtime = section.read_optional("realtime", parse_bool).unwrap_or(false);
    let gate = section.read_optional("gate", parse_bool).unwrap_or(true);
    // Check the durations against each other only if all of them were parsed.
    let all_parsed = section.fault_count() == faults_before;
    let grows_under_load = choice.is_none() && promise.or(lease).or(beat).is_none();
    let choice = choice.unwrap_or(ProfileChoice::Named(Profile::Default));
    let timing = all_parsed.then_some(choice).and_then(|choice| match choice {
        ProfileChoice::Adaptive => {
            let given =
                [("promise_ms", promise), ("lease_ms", lease), ("beat_ms", beat)].into_iter();
            let mut is_valid = true;
            for (key, _) in given.filter(|(_, value)| value.is_some()) {
                section.add_fault(key, KeyError::SetByProfile { profile: ADAPTIVE_PROFILE });
                is_valid = false;
            }
            let adaptive = Some(Adaptive::WIDEST);
            is_valid.then(|| Timing { adaptive, ..Profile::Default.timing() })
        }
        ProfileChoice::Named(profile) => {
            let base = promise.map_or(profile.span(), Span::from_promise);
            let span = Span {
                promise: base.promise,
                lease: lease.unwrap_or(base.lease),
                beat: beat.unwrap_or(base.beat),
            };
            let report_violation = |rule: RuleBroken| {
                let key = match rule {
                    RuleBroken::Promise { .. } => "promise_ms",
                    RuleBroken::Lease { .. } => "lease_ms",
                    RuleBroken::Beat { .. } | RuleBroken::Restless { .. } => "beat_ms",
                };
                section.add_fault(key, rule);
            };
            span.checked().map_err(report_violation).ok().map(Timing::from_span)
        }
    });
    section.reject_unknown_keys();
    Some(Beat { timing: Timing { grows_under_load, ..timing? }, realtime, gate })
}

enum ProfileChoice {
    Named(Profile),
    Adaptive,
}

fn parse_profile(value: toml::Value) -> Result<ProfileChoice, ValueError> {
    let name = parse_string(value)?;
    if name == ADAPTIVE_PROFILE {
        return Ok(ProfileChoice::Adaptive);
    }
    Profile::named(&name).map(ProfileChoice::Named).ok_or_else(|| {
        let mut allowed = Profile::ALL.map(Profile::name).to_vec();
        allowed.push(ADAPTIVE_PROFILE);
        ValueError::NotOneOf { text: name, allowed }
    })
}

fn parse_millis(value: toml::Value) -> Result<Duration, ValueError> {
    let toml::Value::Integer(number) = value else {
        return Err(ValueError::wrong_type("a number of milliseconds", &value));
    };
    let limit = Profile::Wan.span().promise;
    u64::try_from(number)
        .map(Duration::from_millis)
        .ok()
        .filter(|duration| *duration <= limit)
        .ok_or_else(|| DurationError::MillisOutOfRange { millis: number, max: limit }.into())
}

/// Returns the keys of `[beat]` that result in `timing`, or `None` if it is the timing without any key.
pub(crate) fn timing_keys(timing: &Timing) -> Option<TimingKeys> {
    if timing.grows_under_load {
        return None;
    }
    let profile = match timing.adaptive {
        Some(_) => Some(ADAPTIVE_PROFILE),
        None => Profile::ALL.into_iter().find(|it| it.span() == timing.span).map(Profile::name),
    };
    if let Some(name) = profile {
        return Some(TimingKeys { profile: name.to_owned(), ..TimingKeys::default() });
    }
    let Span { promise, lease, beat } = timing.span;
    // The durations that follow from the promise need not be whole milliseconds.
    let implied = Span::from_promise(promise);
    let millis = |duration: Duration| u32::try_from(duration.as_millis()).unwrap_or(u32::MAX);
    Some(TimingKeys {
        profile: String::new(),
        promise_ms: millis(promise),
        lease_ms: if lease == implied.lease { 0 } else { millis(lease) },
        beat_ms: if beat == implied.beat { 0 } else { millis(beat) },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, ConfigError};

    fn parse_beat_section(beat: &str) -> Result<Beat, String> {
        let text = format!(
            "name = \"node-1\"\nroles = [\"director\"]\naddresses = [\"192.0.2.1\"]\n[beat]\n{beat}"
        );
        let table: toml::Table = text.parse().map_err(|error| format!("{error}"))?;
        let result = Config::from_table(table);
        result
            .map(|config| config.beat)
            .map_err(|faults| ConfigError::Faults { path: "agent.toml".into(), faults }.to_string())
    }

    fn promise_lease_beat_micros(beat: &str) -> (u64, u64, u64) {
        let Span { promise, lease, beat } = parse_beat_section(beat).unwrap().timing.span;
        let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap();
        (micros(promise), micros(lease), micros(beat))
    }

    #[test]
    fn profile_sets_defaults_and_each_duration_can_be_overridden() {
        assert_eq!(promise_lease_beat_micros(""), (200_000, 170_000, 25_000));
        assert_eq!(promise_lease_beat_micros("profile = \"fast\""), (100_000, 80_000, 15_000));
        assert_eq!(
            promise_lease_beat_micros("profile = \"fast\"\nbeat_ms = 10"),
            (100_000, 80_000, 10_000)
        );
        assert_eq!(promise_lease_beat_micros("promise_ms = 60"), (60_000, 44_000, 7_500));
        assert_eq!(
            promise_lease_beat_micros("promise_ms = 300\nlease_ms = 200\nbeat_ms = 20"),
            (300_000, 200_000, 20_000)
        );
    }

    #[test]
    fn promise_grows_under_load_only_without_any_timing_key() {
        let grows = |beat: &str| parse_beat_section(beat).unwrap().timing.grows_under_load;
        assert!(grows("") && grows("realtime = true\ngate = false"));
        for key in [
            "profile = 'default'",
            "profile = 'adaptive'",
            "promise_ms = 200",
            "lease_ms = 170",
            "beat_ms = 25",
        ] {
            assert!(!grows(key), "{key}");
        }
    }

    #[test]
    fn adaptive_profile_starts_with_default_timing_and_rejects_explicit_durations() {
        let timing = parse_beat_section("profile = \"adaptive\"").unwrap().timing;
        assert_eq!(timing.adaptive, Some(Adaptive::WIDEST));
        assert_eq!(timing.span, Profile::Default.span());
        let error =
            parse_beat_section("profile = \"adaptive\"\npromise_ms = 60\nbeat_ms = 7").unwrap_err();
        insta::assert_snapshot!(error, @r"
        agent.toml has 2 errors:
          beat.promise_ms: the profile `adaptive` sets this automatically; remove the key, or choose another profile
          beat.beat_ms: the profile `adaptive` sets this automatically; remove the key, or choose another profile
        ");
    }

    #[test]
    fn invalid_timing_is_rejected_with_the_violated_rule() {
        let error = |beat: &str| parse_beat_section(beat).unwrap_err();
        insta::assert_snapshot!(error("promise_ms = 50"), @r"
        agent.toml has 1 error:
          beat.promise_ms: invalid promise 50ms: expected 60ms to 2s; this is the failover timeout, and must leave time for three heartbeats and the removal of a VIP
        ");
        insta::assert_snapshot!(error("profile = \"fast\"\nlease_ms = 95"), @r"
        agent.toml has 1 error:
          beat.lease_ms: a lease of 95ms could outlive a promise of 100ms: with 2 % clock drift and a send delay of 10ms, the maximum is 86ms
        ");
        insta::assert_snapshot!(error("promise_ms = 60\nbeat_ms = 25"), @r"
        agent.toml has 1 error:
          beat.beat_ms: a heartbeat interval of 25ms is too long for a lease of 44ms: the holder must tolerate three lost heartbeats before it starts to release the VIPs (10ms before the lease expires), so the maximum is 8ms
        ");
        insta::assert_snapshot!(error("promise_ms = -1\nlease_ms = 900"), @r"
        agent.toml has 1 error:
          beat.promise_ms: -1 is out of range: 0 to 2000
        ");
    }
}

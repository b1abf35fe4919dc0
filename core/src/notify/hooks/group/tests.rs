use super::*;

const MASTER: Option<(Part, u64)> = Some((Part::Master, 0));
const BACKUP: Option<(Part, u64)> = Some((Part::Backup, 0));

fn at(second: u64) -> Mono {
    Mono(0).after(Duration::from_secs(second))
}

struct Group {
    machine: GroupScripts,
    scripts: BTreeMap<String, Trigger>,
    leased: bool,
}

impl Group {
    fn new(trigger: Trigger) -> Self {
        Self {
            machine: GroupScripts::default(),
            scripts: [("a".into(), trigger)].into(),
            leased: true,
        }
    }

    fn plain() -> Self {
        Self::new(Trigger::States(Part::ALL.into()))
    }

    fn ensured() -> Self {
        Self::new(Trigger::Ensure(Duration::from_secs(6)))
    }

    fn step(&mut self, second: u64, state: Option<(Part, u64)>) -> String {
        let seen = Observation {
            state,
            leased: self.leased,
            scripts: &self.scripts,
            wait: Duration::from_secs(10),
        };
        let actions = self.machine.step(at(second), seen);
        assert!(
            self.machine.deadline().is_none_or(|due| due > at(second)),
            "the driver would spin"
        );
        let word = |action: &Action| {
            if let Action::Start(.., part) = action { part.name() } else { "kill" }
        };
        actions.iter().map(word).collect::<Vec<_>>().join(" ")
    }

    fn finish(&mut self, second: u64, ok: bool) {
        self.machine.finished(
            at(second),
            self.machine.runs,
            if ok { Ok(()) } else { Err("503".into()) },
        );
    }

    /// The seconds at which a master runs the script, which ends at once.
    fn runs(&mut self, seconds: std::ops::Range<u64>, ok: bool) -> Vec<u64> {
        let runs = |second: &u64| {
            let started = !self.step(*second, MASTER).is_empty();
            self.finish(*second, ok);
            started
        };
        seconds.filter(runs).collect()
    }

    fn script(&self) -> &ScriptState {
        &self.machine.scripts()["a"]
    }
}

#[test]
fn a_plain_script_runs_once_whatever_its_result_and_the_lease() {
    let mut group = Group::plain();
    group.leased = false;
    assert_eq!(group.runs(0..9, false), [0]);
    group.leased = true;
    assert_eq!([None, MASTER].map(|state| group.step(9, state)), ["", ""]);
    assert!(group.script().failure.is_some());
    assert_eq!(group.step(9, Some((Part::Master, 1))), "MASTER");
    assert_eq!(group.script().failure, None);
}

#[test]
fn a_slow_script_delays_the_next_state_for_the_wait_and_is_not_killed() {
    let mut group = Group::plain();
    assert_eq!([group.step(0, BACKUP), group.step(3, MASTER)], ["BACKUP", ""]);
    assert_eq!(group.machine.deadline(), Some(at(10)));
    assert_eq!(group.step(10, MASTER), "MASTER");
    group.machine.finished(at(11), 1, Ok(()));
    assert_eq!([group.step(11, BACKUP), group.step(12, MASTER)], ["", ""]);
    group.finish(13, true);
    assert_eq!(group.step(13, MASTER), "MASTER", "the VIP was elsewhere meanwhile");
}

#[test]
fn ensure_backs_off_up_to_its_interval_and_repeats_a_success() {
    let mut group = Group::ensured();
    assert_eq!(group.runs(0..3, false), [0, 1]);
    assert_eq!(group.script().penalty, None);
    assert_eq!(group.runs(3..20, false), [3, 7, 13, 19]);
    assert!(group.script().penalty.is_some() && !group.script().succeeded);
    assert_eq!(group.runs(20..40, true), [25, 31, 37]);
    assert!(group.script().penalty.is_none() && group.script().succeeded);
}

#[test]
fn without_a_lease_ensure_stops_at_a_success_and_runs_again_with_the_lease() {
    let mut group = Group::ensured();
    group.leased = false;
    assert_eq!([group.runs(0..1, false), group.runs(1..99, true)], [[0], [1]]);
    for (second, leased) in [(99, true), (100, false), (101, true)] {
        group.leased = leased;
        assert_eq!(group.runs(second..second + 1, true).len(), usize::from(leased));
    }
}

#[test]
fn ensure_is_killed_at_the_release_and_its_penalty_expires() {
    let mut group = Group::ensured();
    group.runs(0..7, false);
    assert_eq!([MASTER, None, BACKUP].map(|state| group.step(7, state)), ["MASTER", "kill", ""]);
    assert_eq!(group.machine.deadline(), Some(at(303)));
    group.step(303, BACKUP);
    assert_eq!(group.script().penalty, None);
}

#[test]
fn a_reload_starts_only_new_scripts_and_kills_a_removed_ensure() {
    let mut group = Group::plain();
    group.runs(0..1, true);
    group.scripts.insert("b".into(), Trigger::Ensure(FIRST_RETRY));
    assert_eq!(group.step(1, MASTER), "MASTER");
    group.scripts.remove("b");
    assert_eq!(group.step(2, MASTER), "kill");
}

use super::*;

const MASTER: Option<(NotifyState, u64)> = Some((NotifyState::Master, 0));
const BACKUP: Option<(NotifyState, u64)> = Some((NotifyState::Backup, 0));

fn at(second: u64) -> Mono {
    Mono(0).after(Duration::from_secs(second))
}

#[derive(Clone, Copy)]
enum RunResult {
    Success,
    Failure,
}

struct TestGroup {
    state_machine: GroupScripts,
    scripts: BTreeMap<String, Trigger>,
    leased: bool,
}

impl TestGroup {
    fn new(trigger: Trigger) -> Self {
        Self {
            state_machine: GroupScripts::default(),
            scripts: [("a".into(), trigger)].into(),
            leased: true,
        }
    }

    fn with_state_script() -> Self {
        Self::new(Trigger::States(NotifyState::ALL.into()))
    }

    fn with_ensure_script() -> Self {
        Self::new(Trigger::Ensure(Duration::from_secs(6)))
    }

    fn step(&mut self, second: u64, state: Option<(NotifyState, u64)>) -> String {
        let observation = Observation {
            state,
            leased: self.leased,
            scripts: &self.scripts,
            wait: Duration::from_secs(10),
        };
        let actions = self.state_machine.step(at(second), observation);
        assert!(
            self.state_machine.deadline().is_none_or(|due| due > at(second)),
            "the driver would spin"
        );
        let action_name = |action: &Action| {
            if let Action::Start(.., part) = action { part.name() } else { "kill" }
        };
        actions.iter().map(action_name).collect::<Vec<_>>().join(" ")
    }

    fn finish_last_run(&mut self, second: u64, result: RunResult) {
        self.state_machine.finished(
            at(second),
            self.state_machine.last_run_id,
            match result {
                RunResult::Success => Ok(()),
                RunResult::Failure => Err("503".into()),
            },
        );
    }

    /// Steps as master through `seconds`, finishing each run at once. Returns the seconds at which the script started.
    fn run_as_master(&mut self, seconds: std::ops::Range<u64>, result: RunResult) -> Vec<u64> {
        let starts_script = |second: &u64| {
            let started = !self.step(*second, MASTER).is_empty();
            self.finish_last_run(*second, result);
            started
        };
        seconds.filter(starts_script).collect()
    }

    fn script(&self) -> &ScriptState {
        &self.state_machine.scripts()["a"]
    }
}

#[test]
fn non_periodic_script_runs_once_regardless_of_result_and_lease() {
    let mut group = TestGroup::with_state_script();
    group.leased = false;
    assert_eq!(group.run_as_master(0..9, RunResult::Failure), [0]);
    group.leased = true;
    assert_eq!([None, MASTER].map(|state| group.step(9, state)), ["", ""]);
    assert!(group.script().failure.is_some());
    assert_eq!(group.step(9, Some((NotifyState::Master, 1))), "MASTER");
    assert_eq!(group.script().failure, None);
}

#[test]
fn next_state_waits_until_timeout_when_previous_script_is_slow() {
    let mut group = TestGroup::with_state_script();
    assert_eq!([group.step(0, BACKUP), group.step(3, MASTER)], ["BACKUP", ""]);
    assert_eq!(group.state_machine.deadline(), Some(at(10)));
    assert_eq!(group.step(10, MASTER), "MASTER");
    group.state_machine.finished(at(11), 1, Ok(()));
    assert_eq!([group.step(11, BACKUP), group.step(12, MASTER)], ["", ""]);
    group.finish_last_run(13, RunResult::Success);
    assert_eq!(group.step(13, MASTER), "MASTER", "the VIP was elsewhere meanwhile");
}

#[test]
fn periodic_script_backs_off_on_failure_and_keeps_interval_on_success() {
    let mut group = TestGroup::with_ensure_script();
    assert_eq!(group.run_as_master(0..3, RunResult::Failure), [0, 1]);
    assert_eq!(group.script().penalty, None);
    assert_eq!(group.run_as_master(3..20, RunResult::Failure), [3, 7, 13, 19]);
    assert!(group.script().penalty.is_some() && !group.script().succeeded);
    assert_eq!(group.run_as_master(20..40, RunResult::Success), [25, 31, 37]);
    assert!(group.script().penalty.is_none() && group.script().succeeded);
}

#[test]
fn successful_periodic_script_repeats_only_with_lease() {
    let mut group = TestGroup::with_ensure_script();
    group.leased = false;
    assert_eq!(
        [
            group.run_as_master(0..1, RunResult::Failure),
            group.run_as_master(1..99, RunResult::Success)
        ],
        [[0], [1]]
    );
    for (second, leased) in [(99, true), (100, false), (101, true)] {
        group.leased = leased;
        assert_eq!(
            group.run_as_master(second..second + 1, RunResult::Success).len(),
            usize::from(leased)
        );
    }
}

#[test]
fn periodic_script_is_killed_when_vips_are_released() {
    let mut group = TestGroup::with_ensure_script();
    group.run_as_master(0..7, RunResult::Failure);
    assert_eq!([MASTER, None, BACKUP].map(|state| group.step(7, state)), ["MASTER", "kill", ""]);
    assert_eq!(group.state_machine.deadline(), Some(at(303)));
    group.step(303, BACKUP);
    assert_eq!(group.script().penalty, None);
}

#[test]
fn reload_starts_new_scripts_and_kills_removed_periodic_script() {
    let mut group = TestGroup::with_state_script();
    group.run_as_master(0..1, RunResult::Success);
    group.scripts.insert("b".into(), Trigger::Ensure(INITIAL_RETRY_DELAY));
    assert_eq!(group.step(1, MASTER), "MASTER");
    group.scripts.remove("b");
    assert_eq!(group.step(2, MASTER), "kill");
}

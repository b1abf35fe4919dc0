//! Applies tables of edits with the job of `docs/guides/ci.md` and with a plain `apply`, and judges the results.

use std::process::Command;
use std::time::Duration;

use crate::connections::Connections;
use crate::ctl::{CtlOutput, Lvsctl};
use crate::document::{CLIENT, VIP};
use crate::pages::{HttpClient, fetch_server_name};
use crate::{Fleet, timing};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Number of consecutive requests that show that every real server in use responds.
const PROOF_LEN: usize = 12;
/// Number of idle connections that stay open during a job.
const IDLE_CONNECTIONS: usize = 8;

/// What an edit would do to clients if it stayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// No request fails.
    Harmless,
    /// Requests may fail for a moment.
    Gap,
    /// Lasting harm, from a mistake in checks, real servers, directors or interfaces. Most of these must be refused.
    Foreseeable,
    /// Any other lasting harm that a plan shows.
    Harmful,
    /// Lasting harm that no plan shows. Only the job notices it.
    Unforeseen,
}

/// An edit's effect, its name, and the replacements that it makes in the document's text.
pub type Edit<'a> = (Effect, &'a str, &'a [(&'a str, &'a str)]);

/// How a job has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Kept,
    Refused,
    Undone,
}

/// Runs the job for each edit of `base`, and panics with all results that are wrong.
pub fn assert_job_keeps_only_harmless_edits(fleet: &Fleet, base: &str, edits: &[Edit<'_>]) {
    let mut faults = Vec::new();
    let mut foreseeable = Vec::new();
    for (effect, name, replacements) in edits {
        let edited = replacements.iter().fold(base.to_owned(), |text, (old, new)| {
            assert!(text.contains(old), "{name}: the document has no `{old}`");
            text.replace(old, new)
        });
        let plain = judge_plain_apply(fleet, base, &edited, *effect);
        match plain.and_then(|()| judge_edit(fleet, base, &edited, *effect)) {
            Ok((fate, note)) => {
                timing::log_line(&format!("{effect:?}: {name}: {fate:?}, {note}"));
                foreseeable.extend((*effect == Effect::Foreseeable).then_some((name, fate)));
            }
            Err(fault) => {
                timing::log_line(&format!("{effect:?}: {name}: WRONG: {fault}"));
                faults.push(name);
            }
        }
    }
    assert!(faults.is_empty(), "the job mishandled {faults:?}");
    let refused = foreseeable.iter().filter(|(_, fate)| *fate == Fate::Refused).count();
    assert!(refused * 4 >= foreseeable.len() * 3, "too few were refused: {foreseeable:?}");
}

/// Without a terminal or an option, `apply` refuses the harm that a plan can show, and nothing else.
fn judge_plain_apply(
    fleet: &Fleet,
    base: &str,
    edited: &str,
    effect: Effect,
) -> Result<(), String> {
    let is_wanted = match effect {
        Effect::Harmless | Effect::Gap => true,
        Effect::Foreseeable | Effect::Harmful => false,
        Effect::Unforeseen => return Ok(()),
    };
    let _idle = restore(fleet, base);
    let output = fleet.ctl.apply_without_consent(edited, &[]);
    let is_right = output.code == i32::from(!is_wanted) && has_document(fleet, base) != is_wanted;
    if is_right { Ok(()) } else { Err(format!("a plain apply: {output:#?}")) }
}

/// Applies `base`, and opens idle connections to it.
fn restore(fleet: &Fleet, base: &str) -> Connections {
    let restored = fleet.ctl.apply(base, &["--wait", "no-worse"]);
    // A server that is down counts as new if the previous edit has removed its pool, and the wait for it times out.
    let awaits_dead_server = restored.code == 8 && restored.err.contains("health check failed");
    assert!(restored.code == 0 || awaits_dead_server, "{restored:#?}");
    assert!(serves_new_clients(fleet), "the unedited document does not work");
    Connections::open(fleet.client(), (VIP, 80).into(), IDLE_CONNECTIONS, request_timeout())
}

/// Returns the edit's fate with a note for the log, or what is wrong with it.
fn judge_edit(
    fleet: &Fleet,
    base: &str,
    edited: &str,
    effect: Effect,
) -> Result<(Fate, String), String> {
    let _idle = restore(fleet, base);
    let revision = || fleet.ctl.run(&["history", "-n", "1", "-o", "json"]).expect_success();
    let old_revision = revision();

    let server = (VIP, 80).into();
    let client =
        HttpClient::start(fleet.client(), server, Duration::from_millis(100), request_timeout());
    let job = run_job(&fleet.ctl, "lvsctl apply", edited);
    let fate = match (has_document(fleet, base), revision() == old_revision) {
        (false, _) => Fate::Kept,
        (true, true) => Fate::Refused,
        (true, false) => Fate::Undone,
    };
    let is_pending = fleet.ctl.run(&["status"]).out.contains("will be rolled back");
    let is_served = serves_new_clients(fleet);
    let requests = client.requests();
    let failed = requests.iter().filter(|it| it.result.is_err()).count();

    let is_wanted = matches!(effect, Effect::Harmless | Effect::Gap);
    let may_fail_requests = effect == Effect::Gap || fate == Fate::Undone;
    let note = format!("exit code {}, {failed} of {} requests failed", job.code, requests.len());
    let is_right = (fate == Fate::Kept) == is_wanted
        && (job.code == 0) == is_wanted
        && !is_pending
        && is_served
        && (failed == 0 || may_fail_requests);
    if !is_right {
        let CtlOutput { out, err, .. } = job;
        return Err(format!(
            "{fate:?}, {note}, pending: {is_pending}, served: {is_served}\n{out}{err}"
        ));
    }
    let error = job.err.lines().skip_while(|line| !line.starts_with("error: ")).take(2);
    Ok((fate, error.fold(note, |note, line| format!("{note}; {}", line.trim()))))
}

fn has_document(fleet: &Fleet, document: &str) -> bool {
    let preview = fleet.ctl.apply(document, &["--dry-run"]);
    assert!([0, 3].contains(&preview.code), "{preview:?}");
    preview.code == 0
}

fn request_timeout() -> Duration {
    timing::request_timeout(Duration::from_secs(2))
}

/// Whether a client without an ARP entry soon gets only responses.
fn serves_new_clients(fleet: &Fleet) -> bool {
    let is_served = || fetch_server_name((VIP, 80).into(), request_timeout()).is_ok();
    let served = timing::poll_until(TIMEOUT, || {
        fleet.lab.run_on(CLIENT.0, &format!("ip neigh flush to {VIP}"));
        fleet.client().namespace.run_inside(|| (0..PROOF_LEN).all(|_| is_served())).then_some(())
    });
    served.is_some()
}

/// Runs the guide's job that previews `document` for a merge request.
#[must_use]
pub fn run_review_job(ctl: &Lvsctl, document: &str) -> CtlOutput {
    run_job(ctl, "lvsctl lint", document)
}

/// Runs the guide's job that has `command`. The credentials of `ctl` replace its login, and there is no Git.
fn run_job(ctl: &Lvsctl, command: &str, document: &str) -> CtlOutput {
    let guide = include_str!("../../docs/guides/ci.md");
    let mut blocks = guide.split("```sh\n").skip(1).filter_map(|it| it.split("```").next());
    let job = blocks.find(|it| it.contains(command)).expect("the guide has the job");
    let lines = job.lines().filter(|it| !it.contains("lvsctl login") && !it.contains("git log"));

    let directory = &ctl.directory;
    let lvsctl = ctl.command(&[]);
    let words = std::iter::once(lvsctl.get_program()).chain(lvsctl.get_args());
    let words: Vec<String> = words.map(|word| format!("'{}'", word.to_string_lossy())).collect();
    let function = format!("lvsctl() {{ {} \"$@\"; }}", words.join(" "));
    let script = lines.fold(function, |script, line| format!("{script}\n{line}"));
    std::fs::write(directory.join("lvs.yaml"), document).expect("the lab's directory is writable");

    let mut shell = Command::new("sh");
    shell.arg("-c").arg(script).current_dir(directory);
    shell.env("HOME", directory).env("no_proxy", "*").env("commit", "an edit");
    ctl.namespace.run_inside(|| shell.output()).expect("sh can be started").into()
}

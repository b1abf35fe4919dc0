//! What every command does that makes a new revision: it asks before something is taken away, sends the document, and waits for it.

mod apply_request;
mod drain_before_removal;
mod removals;
mod wait;

use lvsmesh_core::document::{self};
use lvsmesh_proto::v1;
use serde::Serialize;

use super::get::desired;
use super::prompt;
use crate::client::Client;
use crate::error::{Exit, Failure};
use crate::output::{Done, Format, present};
use crate::render::pending_change;
pub(super) use apply_request::{
    Change, ChangeOptions, author, check_length, check_message, request_id,
};
use removals::{Losses, MOST};

impl Change {
    /// Asks if somebody can answer and something would be lost, then sends it, and says what came of it.
    pub(super) async fn submit(mut self, client: &Client, format: Format) -> Result<Done, Failure> {
        self.consent.check()?;
        // What the present document is warned of its author has read.
        let mut read = Vec::new();
        let consent = &self.consent;
        let ask = !consent.dry_run && !consent.yes && prompt::can_ask();
        if ask || consent.max_delete.is_some() {
            let before = desired(client).await?;
            let lost = Losses::between(&before.document, &self.document);
            lost.within(consent.max_delete.unwrap_or(MOST))?;
            if ask {
                read = document::advice(&before.document);
            }
            if ask && !lost.is_none() {
                let lines = document::changes(&before.document, &self.document);
                if !prompt::ask(&lost.question(&lines))? {
                    return Err(Failure::new(Exit::Failed, "nothing was changed"));
                }
            }
            if !lost.is_none() {
                // What was agreed to is what was shown, or counted.
                self.expected.get_or_insert(before.revision);
            }
        }
        let (dry_run, wait) = (self.consent.dry_run, self.consent.wait);
        let drained = match self.consent.drain.filter(|_| !dry_run) {
            Some(patience) => drain_before_removal::see_off(client, &self, patience).await?,
            None => None,
        };
        self.expected = drained.or(self.expected);
        let (mut answer, standing) = self.send(client).await?;
        if drained == Some(answer.confirms) {
            // This command's own.
            answer.confirms = 0;
        }
        let json = Json { trial: standing.clone(), ..json(&answer, dry_run) };
        let told = || standing.as_ref().map(pending_change::line).unwrap_or_default();
        let text = present(format, &json, || table(&answer, dry_run, &read) + &told())?;
        let pending = dry_run && !answer.unchanged;
        if let Some(until) = wait.filter(|_| !dry_run) {
            let waited = wait::wait(client, answer.revision, until).await;
            if let Err(failure) = waited {
                // The change is made, whatever became of it.
                return Ok(Done { text, complaint: failure.render(), exit: failure.exit });
            }
        }
        Ok(Done::printed(text).with_exit(if pending { Exit::Pending } else { Exit::Done }))
    }
}

/// `read`: warnings that are no news.
pub(super) fn table(answer: &v1::ApplyResponse, dry_run: bool, read: &[String]) -> String {
    let v1::ApplyResponse { revision, unchanged, changes, .. } = answer;
    if *unchanged {
        let confirmed = match (answer.confirms, dry_run) {
            (0, _) => "",
            (_, true) => {
                "warning: this revision is awaiting confirmation; applying the same document without --confirm-within would confirm it\n"
            }
            (_, false) => {
                "warning: this revision was awaiting confirmation and is now confirmed: it will not be rolled back\n"
            }
        };
        return format!("revision {revision} already matches; nothing changed\n{confirmed}");
    }
    let news = warnings(answer).into_iter().filter(|line| !read.contains(line));
    let warnings: String = news.map(|line| format!("warning: {line}\n")).collect();
    let mut text = match (dry_run, changes.len()) {
        (true, 1) => format!("1 change to revision {revision} (dry run, nothing changed):\n"),
        (true, count) => {
            format!("{count} changes to revision {revision} (dry run, nothing changed):\n")
        }
        (false, 1) => format!("revision {revision}: 1 change\n"),
        (false, count) => format!("revision {revision}: {count} changes\n"),
    };
    for change in changes {
        text += &format!("  {change}\n");
    }
    text + &warnings
}

fn warnings(answer: &v1::ApplyResponse) -> Vec<String> {
    let confirms = (answer.confirms > 0).then(|| {
        let revision = answer.confirms;
        format!(
            "revision {revision} is awaiting confirmation: a change without --confirm-within also confirms it"
        )
    });
    answer.warnings.iter().cloned().chain(confirms).collect()
}

/// The result of a change.
#[derive(Debug, Serialize)]
pub(super) struct Json {
    #[serde(flatten)]
    answer: v1::ApplyResponse,
    dry_run: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    trial: Option<v1::Trial>,
}

pub(super) fn json(answer: &v1::ApplyResponse, dry_run: bool) -> Json {
    Json {
        answer: v1::ApplyResponse { warnings: warnings(answer), ..answer.clone() },
        dry_run,
        trial: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(unchanged: bool, changes: &[&str]) -> v1::ApplyResponse {
        let changes = changes.iter().map(|&change| change.to_owned()).collect();
        v1::ApplyResponse { revision: 7, unchanged, changes, ..Default::default() }
    }

    #[test]
    fn an_apply_says_what_it_did() {
        let one = answer(false, &["services/web: scheduler wlc -> rr"]);
        assert_eq!(
            table(&one, false, &[]),
            "revision 7: 1 change\n  services/web: scheduler wlc -> rr\n"
        );
        assert_eq!(
            table(&one, true, &[]),
            "1 change to revision 7 (dry run, nothing changed):\n  services/web: scheduler wlc -> rr\n"
        );
        let two = answer(false, &["a: added", "b: removed"]);
        assert_eq!(table(&two, false, &[]), "revision 7: 2 changes\n  a: added\n  b: removed\n");
        let warned = v1::ApplyResponse { warnings: vec!["x: beware".to_owned()], ..two };
        assert!(table(&warned, false, &[]).ends_with("  b: removed\nwarning: x: beware\n"));
        let read = table(&warned, false, &["x: beware".to_owned()]);
        assert!(read.ends_with("  b: removed\n"), "{read}");
        for dry_run in [false, true] {
            let same = v1::ApplyResponse { unchanged: true, ..warned.clone() };
            let text = table(&same, dry_run, &[]);
            assert_eq!(text, "revision 7 already matches; nothing changed\n");
        }
    }
}

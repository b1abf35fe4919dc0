//! Redacts operator messages and old document values in response fields, before the responses are rendered.

use std::collections::BTreeSet;

use lvsmesh_core::document::{Change, Effect};
use lvsmesh_core::events::{Kind, redact_operator_message};
use lvsmesh_proto::v1::{Event, HistoryResponse, StatusResponse};

use super::redact_text::REDACTED;

/// Keys whose values are or contain secrets.
const SENSITIVE_KEYS: [&str; 5] = ["check", "notifications", "discovery", "publish", "source"];

fn redact_if_set(text: &mut String) {
    if !text.is_empty() {
        REDACTED.clone_into(text);
    }
}

/// Redacts drain and override messages, also where they are the suffix of a real server's `reason` or of a
/// line of the summary.
pub(super) fn redact_status(status: &mut StatusResponse) {
    let drains = status.drains.iter_mut().map(|it| &mut it.message);
    let overrides = status.overrides.iter_mut().map(|it| &mut it.message);
    let mut messages = BTreeSet::new();
    for message in drains.chain(overrides).filter(|it| !it.is_empty()) {
        messages.insert(format!(": {}", std::mem::replace(message, REDACTED.to_owned())));
    }
    if let Some(summary) = &mut status.summary {
        let causes = summary.causes.iter_mut();
        let lines = causes.flat_map(|it| it.consequences.iter_mut().chain([&mut it.what]));
        for line in lines.chain([&mut summary.headline]) {
            *line = redact_operator_message(Kind::DirectorDrained, line);
        }
    }
    for service in &mut status.services {
        let sorry = service.sorry.iter_mut().flat_map(|sorry| &mut sorry.real_servers);
        for reason in service.real_servers.iter_mut().chain(sorry).map(|it| &mut it.reason) {
            if let Some(start) =
                messages.iter().filter_map(|it| reason.strip_suffix(it)).map(str::len).min()
            {
                reason.replace_range(start.., &format!(": {REDACTED}"));
            }
        }
    }
}

pub(super) fn redact_history(history: &mut HistoryResponse) {
    for revision in &mut history.revisions {
        redact_if_set(&mut revision.message);
        revision.changes.iter_mut().for_each(|line| *line = redact_change(line));
    }
    for audit_entry in &mut history.acts {
        if let Some((command, _)) = audit_entry.what.split_once(": ") {
            audit_entry.what = format!("{command}: {REDACTED}");
        }
    }
}

pub(super) fn redact_event(event: &mut Event) {
    if let Some(kind) = Kind::named(&event.kind) {
        event.text = redact_operator_message(kind, &event.text);
        event.reason = redact_operator_message(kind, &event.reason);
    }
    redact_if_set(&mut event.message);
}

/// Truncates a change description at its first key in `SENSITIVE_KEYS`. Later keys are cut too, because a secret value
/// may contain the separator between keys.
fn redact_change(line: &str) -> String {
    let Some(Change { list, name, effect }) = Change::parse(line) else {
        return REDACTED.to_owned();
    };
    let Effect::Modified(details) = &effect else { return line.to_owned() };
    let Some(first) =
        details.iter().position(|it| SENSITIVE_KEYS.iter().any(|key| it.key().contains(key)))
    else {
        return line.to_owned();
    };
    let public = Change { list, name, effect: Effect::Modified(details[..first].to_vec()) };
    format!("{public}{}{} {REDACTED}", if first == 0 { "" } else { "; " }, details[first].key())
}

#[cfg(test)]
mod tests {
    #[test]
    fn change_is_truncated_at_first_sensitive_key() {
        let redact = super::redact_change;
        assert_eq!(
            redact("pools/web: min_healthy 0 -> 1; check.body a; b -> c"),
            "pools/web: min_healthy 0 -> 1; check.body ***"
        );
        assert_eq!(
            redact("fleet: notifications.mail.to a@b -> c@d"),
            "fleet: notifications.mail.to ***"
        );
        assert_eq!(redact("pools/check: added"), "pools/check: added");
    }
}

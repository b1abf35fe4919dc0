//! Takes what people wrote, and earlier values of the document, out of answers by field, before any text is made of them.

use std::collections::BTreeSet;

use lvsmesh_core::document::{Change, Effect};
use lvsmesh_proto::v1::{Event, HistoryResponse, StatusResponse};

use super::redact_text::GONE;

/// Keys whose values are or contain secrets.
const PRIVATE: [&str; 5] = ["check", "notifications", "discovery", "publish", "source"];

fn blank(text: &mut String) {
    if !text.is_empty() {
        GONE.clone_into(text);
    }
}

/// The reasons for drains and overrides, which the lines of their real servers end with.
pub(super) fn status(status: &mut StatusResponse) {
    let drains = status.drains.iter_mut().map(|it| &mut it.message);
    let mut messages = BTreeSet::new();
    for message in drains
        .chain(status.overrides.iter_mut().map(|it| &mut it.message))
        .filter(|it| !it.is_empty())
    {
        messages.insert(format!(": {}", std::mem::replace(message, GONE.to_owned())));
    }
    for service in &mut status.services {
        let sorry = service.sorry.iter_mut().flat_map(|sorry| &mut sorry.real_servers);
        for reason in service.real_servers.iter_mut().chain(sorry).map(|it| &mut it.reason) {
            if let Some(start) =
                messages.iter().filter_map(|it| reason.strip_suffix(it)).map(str::len).min()
            {
                reason.replace_range(start.., &format!(": {GONE}"));
            }
        }
    }
}

pub(super) fn history(history: &mut HistoryResponse) {
    for revision in &mut history.revisions {
        blank(&mut revision.message);
        revision.changes.iter_mut().for_each(|line| *line = change(line));
    }
    for act in &mut history.acts {
        if let Some((command, _)) = act.what.split_once(": ") {
            act.what = format!("{command}: {GONE}");
        }
    }
}

pub(super) fn event(event: &mut Event) {
    if !event.message.is_empty() {
        event.text =
            format!("real server {} is drained by {}: {GONE}", event.real_server, event.author);
        blank(&mut event.reason);
        blank(&mut event.message);
    }
}

/// A change up to the first private key. A value may contain the separator, so that nothing after it is known to be a key.
fn change(line: &str) -> String {
    let Some(Change { list, name, effect }) = Change::parse(line) else { return GONE.to_owned() };
    let Effect::Modified(details) = &effect else { return line.to_owned() };
    let Some(first) =
        details.iter().position(|it| PRIVATE.iter().any(|key| it.key().contains(key)))
    else {
        return line.to_owned();
    };
    let public = Change { list, name, effect: Effect::Modified(details[..first].to_vec()) };
    format!("{public}{}{} {GONE}", if first == 0 { "" } else { "; " }, details[first].key())
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_change_ends_at_its_first_private_key() {
        let of = super::change;
        assert_eq!(
            of("pools/web: min_healthy 0 -> 1; check.body a; b -> c"),
            "pools/web: min_healthy 0 -> 1; check.body ***"
        );
        assert_eq!(
            of("fleet: notifications.mail.to a@b -> c@d"),
            "fleet: notifications.mail.to ***"
        );
        assert_eq!(of("pools/check: added"), "pools/check: added");
    }
}

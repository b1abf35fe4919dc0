//! Documents for and from clients of an older feature level.
//!
//! Such a client cannot show newer keys, and cannot send them back. It gets the document without them, and they are kept when it replaces the document.
//! Clients below [`UNDECLARED`](crate::version::UNDECLARED) cannot be told from those of that level, and get no such help.

use crate::model::{Document, Webhook, WebhookUrl};

/// Older clients refuse a webhook without `url`, so one with `url_file` is hidden whole.
const fn is_hidden(webhook: &Webhook, level: u32) -> bool {
    level < 4 && matches!(webhook.url, WebhookUrl::File(_))
}

/// The document as a client of that level can read it.
#[must_use]
pub fn for_client(document: &Document, level: u32) -> Document {
    let mut visible = document.clone();
    visible.fleet.notifications.webhooks.retain(|webhook| !is_hidden(webhook, level));
    visible
}

/// Adds to `sent`, which comes from a client of that level, what [`for_client`] hides of `current`. Returns the paths in `current` of what was added.
pub fn keep_hidden(sent: &mut Document, current: &Document, level: u32) -> Vec<String> {
    let webhooks = &mut sent.fleet.notifications.webhooks;
    let mut kept = Vec::new();
    for (index, webhook) in current.fleet.notifications.webhooks.iter().enumerate() {
        if is_hidden(webhook, level) && webhooks.iter().all(|other| other.url != webhook.url) {
            webhooks.insert(index.min(webhooks.len()), webhook.clone());
            kept.push(format!("fleet.notifications.webhooks[{index}].url_file"));
        }
    }
    kept
}

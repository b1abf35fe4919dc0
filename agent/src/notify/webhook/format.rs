//! Formats a message for each webhook type. Text is never interpreted as markup.

use lvsmesh_core::model::WebhookFormat;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use serde_json::{Value, json};

use super::alertmanager::events_to_alerts;
use crate::notify::message::Message;

/// Maximum chat message length. At four bytes per character, it fits Teams (28 kB) and `DingTalk` (20 kB).
const MAX_CHAT_CHARS: usize = 4000;

/// Text limit for the retry after a receiver has rejected the full message.
const MAX_SHORT_CHARS: usize = 2000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MessageSize {
    Whole,
    Short,
}

pub(super) fn format_body(format: WebhookFormat, message: &Message, size: MessageSize) -> Value {
    let (subject, full_text) = (&message.mail_text.subject, &message.mail_text.text);
    let max_chars = if size == MessageSize::Whole { MAX_CHAT_CHARS } else { MAX_SHORT_CHARS };
    let text: String = full_text.chars().take(max_chars).collect();
    let chat_text = if text == *full_text {
        text.clone()
    } else {
        format!("{text}…\nTruncated; run `lvsctl events` for the full list.")
    };
    match format {
        WebhookFormat::Json => {
            let mut body = json!({ "id": message.id, "fleet": message.fleet, "subject": subject });
            if size == MessageSize::Whole {
                let events = message.events.iter().map(|it| v1::Event::from(it).timed());
                body["text"] = json!(full_text);
                body["events"] = json!(events.collect::<Vec<_>>());
            } else {
                (body["text"], body["events"], body["truncated"]) =
                    (json!(text), json!([]), json!(true));
            }
            body
        }
        WebhookFormat::Slack => {
            let escaped = format!("{subject}\n\n{chat_text}")
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;");
            json!({ "text": escaped, "mrkdwn": false })
        }
        WebhookFormat::Dingtalk => {
            json!({ "msgtype": "text", "text": { "content": format!("{subject}\n\n{chat_text}") } })
        }
        WebhookFormat::Teams => {
            // Unlike a TextBlock, a TextRun is not Markdown.
            let block = |text: &str, weight: &str| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": text, "weight": weight }] });
            let card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": [block(subject, "bolder"), block(&chat_text, "default")] });
            json!({ "type": "message", "attachments": [{ "contentType": "application/vnd.microsoft.card.adaptive", "content": card }] })
        }
        WebhookFormat::Alertmanager => {
            events_to_alerts(&message.fleet, &message.events, unix_ms()).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::events::{Event, Kind};
    use lvsmesh_core::notify::mail_text::MailText;

    use super::*;

    fn sample_message(text: &str) -> Message {
        Message {
            id: "lab.1-1.0".into(),
            fleet: "lab".into(),
            mail_text: MailText { subject: "lab: web".into(), text: text.into() },
            events: vec![Event { service: "web".into(), ..Event::new(Kind::Drained) }],
            last_event_at: std::time::UNIX_EPOCH,
        }
    }

    #[test]
    fn no_webhook_format_treats_text_as_markup() {
        let body_for =
            |format| format_body(format, &sample_message("<!channel> & *b*"), MessageSize::Whole);
        assert_eq!(
            body_for(WebhookFormat::Slack),
            json!({ "text": "lab: web\n\n&lt;!channel&gt; &amp; *b*", "mrkdwn": false })
        );
        assert_eq!(
            body_for(WebhookFormat::Dingtalk),
            json!({ "msgtype": "text", "text": { "content": "lab: web\n\n<!channel> & *b*" } })
        );
        let run =
            &body_for(WebhookFormat::Teams)["attachments"][0]["content"]["body"][1]["inlines"][0];
        assert_eq!((&run["type"], &run["text"]), (&json!("TextRun"), &json!("<!channel> & *b*")));
        assert_eq!(body_for(WebhookFormat::Json)["events"][0]["service"], "web");
    }

    #[test]
    fn long_chat_message_is_truncated() {
        for format in [WebhookFormat::Slack, WebhookFormat::Teams, WebhookFormat::Dingtalk] {
            let sent =
                format_body(format, &sample_message(&"𝄞".repeat(50_000)), MessageSize::Whole)
                    .to_string();
            assert!(
                sent.len() < 20_000 && sent.contains("`lvsctl events` for the full list"),
                "{format:?}"
            );
        }
    }
}

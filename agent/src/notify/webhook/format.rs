//! A message as each kind of receiver expects it. No receiver takes any of its text for markup.

use lvsmesh_core::model::WebhookFormat;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use serde_json::{Value, json};

use super::alertmanager::alerts;
use crate::notify::message::Message;

/// Characters of text for a chat. At four bytes each that is below Teams' 28 kB and `DingTalk`'s 20 kB.
const CHAT_TEXT: usize = 4000;

/// Characters of text after the receiver has rejected the whole message.
const SHORT_TEXT: usize = 2000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Size {
    Whole,
    Short,
}

pub(super) fn body(format: WebhookFormat, message: &Message, size: Size) -> Value {
    let (subject, whole) = (&message.letter.subject, &message.letter.text);
    let most = if size == Size::Whole { CHAT_TEXT } else { SHORT_TEXT };
    let text: String = whole.chars().take(most).collect();
    let chat = if text == *whole {
        text.clone()
    } else {
        format!("{text}…\nTruncated; run `lvsctl events` for the full list.")
    };
    match format {
        WebhookFormat::Json => {
            let mut body = json!({ "id": message.id, "fleet": message.fleet, "subject": subject });
            if size == Size::Whole {
                (body["text"], body["events"]) = (
                    json!(whole),
                    json!(
                        message
                            .events
                            .iter()
                            .map(|it| v1::Event::from(it).timed())
                            .collect::<Vec<_>>()
                    ),
                );
            } else {
                (body["text"], body["events"], body["truncated"]) =
                    (json!(text), json!([]), json!(true));
            }
            body
        }
        WebhookFormat::Slack => {
            let escaped = format!("{subject}\n\n{chat}")
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;");
            json!({ "text": escaped, "mrkdwn": false })
        }
        WebhookFormat::Dingtalk => {
            json!({ "msgtype": "text", "text": { "content": format!("{subject}\n\n{chat}") } })
        }
        WebhookFormat::Teams => {
            // Unlike a TextBlock, a TextRun is not Markdown.
            let block = |text: &str, weight: &str| json!({ "type": "RichTextBlock", "inlines": [{ "type": "TextRun", "text": text, "weight": weight }] });
            let card = json!({ "type": "AdaptiveCard", "version": "1.2", "body": [block(subject, "bolder"), block(&chat, "default")] });
            json!({ "type": "message", "attachments": [{ "contentType": "application/vnd.microsoft.card.adaptive", "content": card }] })
        }
        WebhookFormat::Alertmanager => alerts(&message.fleet, &message.events, unix_ms()).into(),
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::events::{Event, Kind};
    use lvsmesh_core::notify::mail_text::MailText;

    use super::*;

    fn message(text: &str) -> Message {
        Message {
            id: "lab.1-1.0".into(),
            fleet: "lab".into(),
            letter: MailText { subject: "lab: web".into(), text: text.into() },
            events: vec![Event { service: "web".into(), ..Event::new(Kind::Drained) }],
            at: std::time::UNIX_EPOCH,
        }
    }

    #[test]
    fn each_receiver_gets_the_text_as_text() {
        let of = |format| body(format, &message("<!channel> & *b*"), Size::Whole);
        assert_eq!(
            of(WebhookFormat::Slack),
            json!({ "text": "lab: web\n\n&lt;!channel&gt; &amp; *b*", "mrkdwn": false })
        );
        assert_eq!(
            of(WebhookFormat::Dingtalk),
            json!({ "msgtype": "text", "text": { "content": "lab: web\n\n<!channel> & *b*" } })
        );
        let run = &of(WebhookFormat::Teams)["attachments"][0]["content"]["body"][1]["inlines"][0];
        assert_eq!((&run["type"], &run["text"]), (&json!("TextRun"), &json!("<!channel> & *b*")));
        assert_eq!(of(WebhookFormat::Json)["events"][0]["service"], "web");
    }

    #[test]
    fn a_chat_message_is_bounded() {
        for format in [WebhookFormat::Slack, WebhookFormat::Teams, WebhookFormat::Dingtalk] {
            let sent = body(format, &message(&"𝄞".repeat(50_000)), Size::Whole).to_string();
            assert!(
                sent.len() < 20_000 && sent.contains("`lvsctl events` for the full list"),
                "{format:?}"
            );
        }
    }
}

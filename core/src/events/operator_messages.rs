//! Removes an operator's message from an event's text, because logs, traces and debug bundles get other readers.

use super::Kind;

/// Precedes the operator's message in the reason for a rollback on request.
pub const ROLLBACK_REQUESTED: &str = " requested it";

/// Returns the text or the reason of an event, with `***` in place of the message that an operator gave with `-m`.
#[must_use]
pub fn redact_operator_message(kind: Kind, text: &str) -> String {
    // The message follows the first colon after `before`, and extends to the last `after`.
    let markers = [
        (Kind::Drained, "drained by ", None),
        (Kind::DirectorDrained, "drained by ", None),
        (Kind::TakenBack, ROLLBACK_REQUESTED, None),
        (Kind::LocalChangeDropped, "`", Some("` was run by ")),
    ];
    let redact = || {
        let (_, before, after) = markers.into_iter().find(|(it, ..)| *it == kind)?;
        let marker = text.find(before)?;
        let (head, rest) = text.split_at(marker + text[marker..].find(": ")?);
        let tail = after.and_then(|it| rest.rfind(it)).map_or("", |start| &rest[start..]);
        Some(format!("{head}: ***{tail}"))
    };
    redact().unwrap_or_else(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_message_is_redacted() {
        for (kind, text) in [
            (Kind::Drained, "real server 2001:db8::1 is drained by ann: MESSAGE"),
            (Kind::Drained, "real server 192.0.2.1 is drained by ann"),
            (Kind::DirectorDrained, "director a is drained by ann: MESSAGE"),
            (Kind::TakenBack, "revision 2 was rolled back: ann requested it: MESSAGE"),
            (Kind::TakenBack, "revision 2 was rolled back: nobody confirmed it"),
            (Kind::LocalChangeDropped, "dropped: `drain a: MESSAGE` was run by ann, whose access"),
            (Kind::LocalChangeDropped, "dropped: `drain a` was run by ann, whose access"),
            (Kind::RealServerDown, "a is down: drained by its owner: 503"),
        ] {
            let given = text.replace("MESSAGE", "a: `b` was run by c; drained by d");
            assert_eq!(redact_operator_message(kind, &given), text.replace("MESSAGE", "***"));
        }
    }
}

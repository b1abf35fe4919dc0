//! Events.

use lvsmesh_core::document::Value;
use lvsmesh_core::events::Kind;
use lvsmesh_proto::v1::Event;

use super::time;
use lvsmesh_common::tree::{map, number};

/// One line an event, so that more can follow; `wide`: with its kind, by which programs tell events apart.
pub(crate) fn table(events: &[Event], wide: bool) -> String {
    let longest = Kind::ALL.iter().map(|kind| kind.name().len()).max().unwrap_or_default();
    let line = |event: &Event| {
        let Event { number, kind, text, .. } = event;
        let kind = if wide { format!("{kind:<longest$}  ") } else { String::new() };
        format!("{number:>6}  {}  {kind}{text}\n", time(event.unix_ms))
    };
    events.iter().map(line).collect()
}

/// What does not apply is left out.
pub(crate) fn tree(event: &Event) -> Value {
    let mut tree = map([
        ("number", number(event.number)),
        ("unix_ms", number(event.unix_ms)),
        ("time", Value::Text(time(event.unix_ms))),
        ("kind", Value::Text(event.kind.clone())),
        ("text", Value::Text(event.text.clone())),
    ]);
    let Event { node, from, pool, real_server, service, reason, .. } = event;
    let about = [
        ("node", node),
        ("from", from),
        ("pool", pool),
        ("real_server", real_server),
        ("service", service),
        ("reason", reason),
    ];
    if let Value::Map(entries) = &mut tree {
        let about = about.into_iter().filter(|(_, text)| !text.is_empty());
        entries.extend(about.map(|(key, text)| (key.to_owned(), Value::Text(text.clone()))));
    }
    tree
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{Format, present};

    #[test]
    fn an_event_is_a_line_and_what_does_not_apply_is_left_out() {
        let event = Event {
            number: 7,
            unix_ms: 1_709_210_096_789,
            kind: "node-lost".into(),
            text: "node lvs-1 does not answer".into(),
            node: "lvs-1".into(),
            ..Event::default()
        };
        let events = [event];
        let line = "     7  2024-02-29T12:34:56Z  node lvs-1 does not answer\n";
        assert_eq!(table(&events, false), line);
        let kind = "node-lost            node lvs-1";
        assert_eq!(table(&events, true), line.replace("node lvs-1", kind));
        insta::assert_snapshot!(present(Format::Yaml, &tree(&events[0]), String::new).unwrap(), @r#"
        number: 7
        unix_ms: 1709210096789
        time: "2024-02-29T12:34:56Z"
        kind: node-lost
        text: node lvs-1 does not answer
        node: lvs-1
        "#);
    }
}

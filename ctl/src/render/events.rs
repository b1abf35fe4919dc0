//! Output of `lvsctl events`.

use lvsmesh_proto::v1::Event;

use super::time;

/// Fits all but one rare kind.
const KIND_WIDTH: usize = 19;

/// Renders one line per event, with fixed column widths so that more lines can be appended. `wide` adds the event kind.
pub(crate) fn render_events(events: &[Event], wide: bool) -> String {
    let line = |event: &Event| {
        let Event { kind, text, .. } = event;
        let (number, mark) = match event.uncommitted {
            true => ("-".to_owned(), " (not committed)"),
            false => (event.number.to_string(), ""),
        };
        let kind = if wide { format!("{kind:<KIND_WIDTH$}  ") } else { String::new() };
        format!("{number:>6}  {}  {kind}{text}{mark}\n", time(event.unix_ms))
    };
    events.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{Format, format_output};

    #[test]
    fn event_renders_as_one_line_and_omits_empty_fields() {
        let event = Event {
            number: 7,
            unix_ms: 1_709_210_096_789,
            kind: "node-lost".into(),
            text: "node lvs-1 is unreachable".into(),
            node: "lvs-1".into(),
            ..Event::default()
        };
        let events = [event];
        let line = "     7  2024-02-29T12:34:56Z  node lvs-1 is unreachable\n";
        assert_eq!(render_events(&events, false), line);
        let kind = "node-lost            node lvs-1";
        assert_eq!(render_events(&events, true), line.replace("node lvs-1", kind));
        insta::assert_snapshot!(format_output(Format::Yaml, &events[0].timed(), String::new).unwrap(), @r#"
        number: 7
        unix_ms: 1709210096789
        kind: node-lost
        text: node lvs-1 is unreachable
        node: lvs-1
        time: "2024-02-29T12:34:56Z"
        "#);
    }

    #[test]
    fn uncommitted_event_is_marked_and_has_no_number() {
        let text = "node lvs-1 is unreachable".to_owned();
        let event = Event { text, uncommitted: true, ..Event::default() };
        assert_eq!(serde_json::to_value(event.timed()).unwrap()["uncommitted"], true);
        assert_eq!(
            render_events(&[event], false),
            "     -  1970-01-01T00:00:00Z  node lvs-1 is unreachable (not committed)\n"
        );
    }
}

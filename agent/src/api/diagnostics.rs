//! What this agent says of itself, for `lvsctl debug bundle`.

use crate::status::diagnostics::Diagnostics;
use lvsmesh_proto::v1::DescribeResponse;

/// Bytes of metrics. With thousands of real servers there are more.
const METRICS: usize = 1 << 20;

pub(super) async fn describe(node: &str, diagnostics: &Diagnostics) -> DescribeResponse {
    let running = diagnostics.started.elapsed().as_millis();
    DescribeResponse {
        node: node.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        running_ms: u64::try_from(running).unwrap_or(u64::MAX),
        metrics: whole_lines(diagnostics.metrics().await, METRICS),
        log: diagnostics.log.text(),
    }
}

/// As many lines as there is room for.
fn whole_lines(mut text: String, most: usize) -> String {
    if text.len() > most {
        let end = text.as_bytes()[..most].iter().rposition(|byte| *byte == b'\n');
        text.truncate(end.map_or(0, |end| end + 1));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_page_ends_with_a_whole_line() {
        assert_eq!(whole_lines("one\ntwö\nthree\n".into(), 9), "one\ntwö\n");
        assert_eq!(whole_lines("one\ntwö\n".into(), 9), "one\ntwö\n");
        assert_eq!(whole_lines("three".into(), 3), "");
    }
}

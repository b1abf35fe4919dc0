//! This agent's diagnostics for `lvsctl debug bundle`.

use crate::status::diagnostics::Diagnostics;
use lvsmesh_proto::v1::DescribeResponse;

/// Maximum size of the metrics text in a `Describe` response, in bytes. Thousands of real servers exceed it.
const MAX_METRICS_LEN: usize = 1 << 20;

pub(crate) async fn collect_diagnostics(node: &str, diagnostics: &Diagnostics) -> DescribeResponse {
    let uptime_ms = diagnostics.started.elapsed().as_millis();
    DescribeResponse {
        node: node.to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        running_ms: u64::try_from(uptime_ms).unwrap_or(u64::MAX),
        metrics: truncate_to_whole_lines(diagnostics.metrics().await, MAX_METRICS_LEN),
        log: diagnostics.log.text(),
    }
}

fn truncate_to_whole_lines(mut text: String, max_len: usize) -> String {
    if text.len() > max_len {
        let end = text.as_bytes()[..max_len].iter().rposition(|byte| *byte == b'\n');
        text.truncate(end.map_or(0, |end| end + 1));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_truncated_at_line_boundary() {
        assert_eq!(truncate_to_whole_lines("one\ntwö\nthree\n".into(), 9), "one\ntwö\n");
        assert_eq!(truncate_to_whole_lines("one\ntwö\n".into(), 9), "one\ntwö\n");
        assert_eq!(truncate_to_whole_lines("three".into(), 3), "");
    }
}

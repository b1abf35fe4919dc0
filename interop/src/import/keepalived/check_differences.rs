//! Remarks on the unusual real servers that a health check judges differently from keepalived's.
//!
//! `tests/support/differential/checks` finds them by running both programs.

use lvsmesh_core::model::{Check, CheckKind, Document};

/// Whether a remark applies to a check.
type Condition = fn(&Check) -> bool;

const REMARKS: [(Condition, &str); 7] = [
    (
        |check| check.kind.is_http() || check.kind == CheckKind::Smtp,
        "a check's `timeout` limits the whole probe, where keepalived allows that time for each step: raise it if a \
         server is slow in several steps",
    ),
    (
        |check| check.kind.is_http(),
        "HTTP checks send HTTP/1.1 and another User-Agent. Unlike keepalived's, they accept a long or unusual head, \
         fail on conflicting lengths, and ignore what happens after a complete page. Without `body` and `digest`, \
         they also accept a stall after 64 KiB, or in a page without a length",
    ),
    (
        |check| check.page.as_ref().is_some_and(|it| it.body.is_some() || it.digest.is_some()),
        "`body` and `digest` see only the first 1 MiB of a page, without chunk sizes, even if it then breaks off. \
         Unlike keepalived's `regex`, `body` can match the end of the page",
    ),
    (
        |check| check.kind == CheckKind::Https,
        "HTTPS checks need TLS 1.3, or 1.2 with ECDHE and AES-GCM or ChaCha20; for a server with only CBC, RSA or DHE \
         suites use a check of kind `tcp` or `command`",
    ),
    (
        |check| check.kind == CheckKind::Smtp,
        "unlike keepalived's, SMTP checks accept a greeting of several lines",
    ),
    (
        |check| check.kind == CheckKind::Dns,
        "unlike keepalived's, DNS checks fail a response that does not repeat the question",
    ),
    (
        |check| check.exchange.as_ref().is_some_and(|it| it.reply.is_some()),
        "unlike keepalived's, UDP checks fail a reply that is shorter than `reply`, and accept a longer one of any \
         length",
    ),
];

pub(super) fn remarks(document: &Document) -> impl Iterator<Item = String> {
    let checks = || document.pools.iter().flat_map(|pool| &pool.checks);
    let applicable = REMARKS.into_iter().filter(move |(applies, _)| checks().any(applies));
    applicable.map(|(_, remark)| remark.to_owned())
}

//! Translates the parsed health checks of a virtual server into those of a pool.

use std::collections::BTreeMap;

use lvsmesh_core::document::{faults, limits};
use lvsmesh_core::model::{
    self, CheckKind, Document, Exchange, HeaderValue, Pool, RealServer, text,
};

use super::interpret::{Check, RealServerConfig, VirtualServerConfig};
use crate::import::statement_results::Outcomes;

const MAX_CHECKS_PER_REAL_SERVER: usize = *limits::CHECKS.end();

/// Returns the pool's health checks. A check that applies to only some real servers names them in its `only` field.
pub(super) fn translate_checks(
    server: &VirtualServerConfig,
    real_servers: &[RealServer],
    outcomes: &mut Outcomes,
) -> Vec<model::Check> {
    let mut pool_checks: Vec<model::Check> = Vec::new();
    let mut index_by_check: BTreeMap<model::Check, usize> = BTreeMap::new();
    for (config, translated) in server.real_servers.iter().zip(real_servers) {
        let has_no_port = translated.port == 0;
        let mut server_checks: Vec<model::Check> = Vec::new();
        for check in &config.checks {
            let Some(translated) = translate_check(check, config, translated, outcomes) else {
                continue;
            };
            if translated.kind.has_port() && translated.port.is_none() && has_no_port {
                let note = "a health check needs a port (connect_port): skipped";
                outcomes.mark_unsupported(check.statement_id, note);
            } else if server_checks.contains(&translated) {
                outcomes.mark_not_needed(check.statement_id, "duplicate of another health check");
            } else if server_checks.len() == MAX_CHECKS_PER_REAL_SERVER {
                let reason = format!(
                    "a real server has at most {MAX_CHECKS_PER_REAL_SERVER} health checks: skipped"
                );
                outcomes.mark_unsupported(check.statement_id, reason);
            } else {
                outcomes.mark_used([check.statement_id]);
                server_checks.push(translated);
            }
        }
        for check in server_checks {
            let index = *index_by_check.entry(check.clone()).or_insert(pool_checks.len());
            if index == pool_checks.len() {
                pool_checks.push(check);
            }
            pool_checks[index].only.push(translated.socket_addr());
        }
    }
    for check in pool_checks.iter_mut().filter(|check| check.only.len() == real_servers.len()) {
        check.only.clear();
    }
    pool_checks
}

/// Translates a check, clamping its values to the document's limits. Returns `None` if nothing of it is valid.
fn translate_check(
    check: &Check,
    config: &RealServerConfig,
    real_server: &RealServer,
    outcomes: &mut Outcomes,
) -> Option<model::Check> {
    let mut settings = check.settings.clone();
    for (keyword, duration, range) in [
        ("delay_loop", &mut settings.interval, limits::INTERVAL),
        ("connect_timeout", &mut settings.timeout, limits::TIMEOUT),
        ("delay_before_retry", &mut settings.delay_before_retry, limits::RETRY_DELAY),
    ] {
        let clamped = (*duration).clamp(*range.start(), *range.end());
        if clamped != *duration {
            let [original, clamped] = [*duration, clamped].map(text::duration);
            let note = format!("{keyword} {original} was changed to {clamped}");
            outcomes.mark_changed(check.statement_id, note);
        }
        *duration = clamped;
    }
    let max_retries = u32::try_from(*limits::RETRIES.end()).unwrap_or(u32::MAX);
    if settings.retries > max_retries {
        let note = format!("retry {} was limited to {max_retries}", settings.retries);
        outcomes.mark_changed(check.statement_id, note);
        settings.retries = max_retries;
    }
    // A check defaults to the real server's configured port, which may differ from the port that packets reach.
    let port = settings.port.or(config.port).filter(|port| *port != real_server.port);
    settings.port = port.filter(|_| settings.kind.has_port());
    // On the default port, `host` alone gives the same `Host` header.
    let default_port = if settings.kind.is_encrypted() { 443 } else { 80 };
    if let (Some(host), Some(page)) = (&settings.host, &mut settings.page)
        && settings.port.unwrap_or(real_server.port) == default_port
    {
        page.headers.retain(|header| header.value != HeaderValue::Text(host.clone()));
    }
    omit_invalid_settings(settings, check.statement_id, outcomes)
}

/// Weakens `check` until the document can have it, because a pool without a check sends clients to dead servers.
fn omit_invalid_settings(
    mut check: model::Check,
    statement_id: usize,
    outcomes: &mut Outcomes,
) -> Option<model::Check> {
    while let Some((key, fault)) = first_fault(&check) {
        let mut result = "runs without it";
        match (key.as_str(), &mut check.page) {
            ("helo", _) => check.helo = None,
            ("body", Some(page)) => page.body = None,
            ("digest", Some(page)) => page.digest = None,
            ("headers[0].value", Some(page)) => page.headers.clear(),
            // The default path or query could fail on every server.
            ("path" | "name" | "payload" | "reply", _) => {
                (check, result) = (port_check(check), "only tests the port");
            }
            _ => {
                outcomes.mark_invalid(statement_id, format!("skipped: `{key}`: {fault}"));
                return None;
            }
        }
        outcomes
            .mark_behaviour_change(statement_id, format!("`{key}`: {fault}; the check {result}"));
    }
    Some(check)
}

/// Returns the key and the message of the first fault of `check`.
fn first_fault(check: &model::Check) -> Option<(String, String)> {
    let pool = Pool { checks: vec![check.clone()], ..Pool::new("", vec![]) };
    let faults = faults(&Document { pools: vec![pool], ..Document::default() });
    faults.into_iter().find_map(|fault| {
        Some((fault.path.strip_prefix("pools[0].check.")?.to_owned(), fault.message))
    })
}

/// Returns a check that passes while the port of `check` is open.
fn port_check(check: model::Check) -> model::Check {
    let kind = if check.kind.connects() { CheckKind::Tcp } else { CheckKind::Udp };
    let exchange = (kind == CheckKind::Udp).then(Exchange::default);
    model::Check { kind, exchange, host: None, verify: true, page: None, lookup: None, ..check }
}

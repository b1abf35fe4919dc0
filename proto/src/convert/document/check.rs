//! `check` of a pool.

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{
    By, Check, CheckKind, Header, HeaderValue, Method, RecordType, Statuses, Through,
};

use super::field_values::{filled, map, millis, number, span, texts, values, word};
use crate::v1;

pub(super) fn tree(wire: &v1::Check) -> Value {
    map([
        ("kind", word(wire.kind, "CHECK_KIND_", v1::CheckKind::as_str_name)),
        ("port", number(wire.port)),
        ("only", (!wire.only.is_empty()).then(|| texts(&wire.only))),
        ("through", word(wire.through, "CHECK_THROUGH_", v1::CheckThrough::as_str_name)),
        ("by", word(wire.by, "CHECK_BY_", v1::CheckBy::as_str_name)),
        ("source", filled(&wire.source)),
        ("fwmark", number(wire.fwmark)),
        ("interval", span(wire.interval_ms)),
        ("timeout", span(wire.timeout_ms)),
        ("retries", wire.retries.map(Value::from)),
        ("delay_before_retry", span(wire.delay_before_retry_ms)),
        ("rise", number(wire.rise)),
        ("host", filled(&wire.host)),
        ("verify", wire.verify.map(Value::Bool)),
        ("path", filled(&wire.path)),
        ("method", word(wire.method, "HTTP_METHOD_", v1::HttpMethod::as_str_name)),
        ("http2", wire.http2.then_some(Value::Bool(true))),
        ("headers", (!wire.headers.is_empty()).then(|| values(&wire.headers, header))),
        ("status", (!wire.status.is_empty()).then(|| texts(&wire.status))),
        ("body", filled(&wire.body)),
        ("digest", filled(&wire.digest)),
        ("command", filled(&wire.command)),
        ("dynamic", wire.dynamic.then_some(Value::Bool(true))),
        ("file", filled(&wire.file)),
        ("name", filled(&wire.name)),
        ("record", word(wire.record, "RECORD_TYPE_", v1::RecordType::as_str_name)),
        ("helo", filled(&wire.helo)),
        ("payload", filled(&wire.payload)),
        ("reply", wire.reply.as_deref().map(Value::from)),
        ("service", filled(&wire.service)),
    ])
}

fn header(wire: &v1::Header) -> Value {
    map([
        ("name", filled(&wire.name)),
        ("value", wire.value.as_deref().map(Value::from)),
        ("value_file", filled(&wire.value_file)),
    ])
}

impl From<&Header> for v1::Header {
    fn from(header: &Header) -> Self {
        let (value, value_file) = match &header.value {
            HeaderValue::Text(text) => (Some(text.clone()), String::new()),
            HeaderValue::File(file) => (None, file.clone()),
        };
        Self { name: header.name.clone(), value, value_file }
    }
}

impl From<&Check> for v1::Check {
    fn from(check: &Check) -> Self {
        let kind = match check.kind {
            CheckKind::Tcp => v1::CheckKind::Tcp,
            CheckKind::Tls => v1::CheckKind::Tls,
            CheckKind::Http => v1::CheckKind::Http,
            CheckKind::Https => v1::CheckKind::Https,
            CheckKind::Command => v1::CheckKind::Command,
            CheckKind::Dns => v1::CheckKind::Dns,
            CheckKind::Smtp => v1::CheckKind::Smtp,
            CheckKind::Udp => v1::CheckKind::Udp,
            CheckKind::Grpc => v1::CheckKind::Grpc,
            CheckKind::Grpcs => v1::CheckKind::Grpcs,
            CheckKind::Ping => v1::CheckKind::Ping,
            CheckKind::File => v1::CheckKind::File,
        };
        let page = check.page.as_ref();
        let method = page.map_or(v1::HttpMethod::Unspecified, |page| match page.method {
            Method::Get => v1::HttpMethod::Get,
            Method::Head => v1::HttpMethod::Head,
        });
        let lookup = check.lookup.as_ref();
        let record = lookup.map_or(v1::RecordType::Unspecified, |lookup| match lookup.record {
            RecordType::A => v1::RecordType::A,
            RecordType::Aaaa => v1::RecordType::Aaaa,
            RecordType::Cname => v1::RecordType::Cname,
            RecordType::Mx => v1::RecordType::Mx,
            RecordType::Ns => v1::RecordType::Ns,
            RecordType::Soa => v1::RecordType::Soa,
            RecordType::Txt => v1::RecordType::Txt,
        });
        let exchange = check.exchange.as_ref();
        Self {
            kind: kind.into(),
            port: check.port.map_or(0, u32::from),
            // Earlier versions know no such field, and the real server's address is what they probe.
            only: check.only.iter().map(ToString::to_string).collect(),
            through: match check.through {
                Through::Address => v1::CheckThrough::Unspecified,
                Through::Vip => v1::CheckThrough::Vip,
            }
            .into(),
            // The same.
            by: match check.by {
                By::Director => v1::CheckBy::Unspecified,
                By::Agent => v1::CheckBy::Agent,
                By::Both => v1::CheckBy::Both,
            }
            .into(),
            source: check.source.map(|network| network.to_string()).unwrap_or_default(),
            fwmark: check.fwmark.unwrap_or_default(),
            interval_ms: millis(check.interval),
            timeout_ms: millis(check.timeout),
            retries: Some(check.retries),
            delay_before_retry_ms: millis(check.delay_before_retry),
            // Earlier versions know no such field, and 1 is what they do.
            rise: if check.rise == 1 { 0 } else { check.rise },
            host: check.host.clone().unwrap_or_default(),
            verify: check.kind.is_encrypted().then_some(check.verify),
            path: page.map(|page| page.path.clone()).unwrap_or_default(),
            method: method.into(),
            http2: page.is_some_and(|page| page.http2),
            headers: page
                .map(|page| page.headers.iter().map(Into::into).collect())
                .unwrap_or_default(),
            status: page
                .map(|page| page.status.iter().map(Statuses::to_string).collect())
                .unwrap_or_default(),
            body: page.and_then(|page| page.body.clone()).unwrap_or_default(),
            digest: page.and_then(|page| page.digest.clone()).unwrap_or_default(),
            command: check.command.clone().unwrap_or_default(),
            dynamic: check.dynamic,
            file: check.file.clone().unwrap_or_default(),
            name: lookup.map(|lookup| lookup.name.clone()).unwrap_or_default(),
            record: record.into(),
            helo: check.helo.clone().unwrap_or_default(),
            payload: exchange.map(|exchange| exchange.payload.clone()).unwrap_or_default(),
            reply: exchange.and_then(|exchange| exchange.reply.clone()),
            service: check.service.clone().unwrap_or_default(),
        }
    }
}

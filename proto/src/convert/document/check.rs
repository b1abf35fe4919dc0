//! Conversions for a pool's `check`.

use lvsmesh_core::model::{
    By, Check, CheckKind, Header, HeaderValue, Method, RecordType, Statuses, Through,
};

use super::field_values::to_millis;
use crate::v1;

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
        let http = check.page.as_ref();
        let method = http.map_or(v1::HttpMethod::Unspecified, |http| match http.method {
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
            only: check.only.iter().map(ToString::to_string).collect(),
            // The default is left unset, so that stored bytes and state hashes stay the same.
            through: match check.through {
                Through::Address => v1::CheckThrough::Unspecified,
                Through::Vip => v1::CheckThrough::Vip,
            }
            .into(),
            // The default is left unset, so that stored bytes and state hashes stay the same.
            by: match check.by {
                By::Director => v1::CheckBy::Unspecified,
                By::Agent => v1::CheckBy::Agent,
                By::Both => v1::CheckBy::Both,
            }
            .into(),
            source: check.source.map_or_default(|network| network.to_string()),
            fwmark: check.fwmark.unwrap_or_default(),
            interval_ms: to_millis(check.interval),
            timeout_ms: to_millis(check.timeout),
            retries: Some(check.retries),
            delay_before_retry_ms: to_millis(check.delay_before_retry),
            // The default is left unset, so that stored bytes and state hashes stay the same.
            rise: if check.rise == 1 { 0 } else { check.rise },
            host: check.host.clone().unwrap_or_default(),
            verify: check.kind.is_encrypted().then_some(check.verify),
            path: http.map_or_default(|http| http.path.clone()),
            method: method.into(),
            http2: http.is_some_and(|http| http.http2),
            headers: http.iter().flat_map(|http| &http.headers).map(Into::into).collect(),
            status: http.iter().flat_map(|http| &http.status).map(Statuses::to_string).collect(),
            body: http.and_then(|http| http.body.clone()).unwrap_or_default(),
            digest: http.and_then(|http| http.digest.clone()).unwrap_or_default(),
            command: check.command.clone().unwrap_or_default(),
            dynamic: check.dynamic,
            file: check.file.clone().unwrap_or_default(),
            name: lookup.map_or_default(|lookup| lookup.name.clone()),
            record: record.into(),
            helo: check.helo.clone().unwrap_or_default(),
            payload: exchange.map_or_default(|exchange| exchange.payload.clone()),
            reply: exchange.and_then(|exchange| exchange.reply.clone()),
            service: check.service.clone().unwrap_or_default(),
        }
    }
}

//! HTTP health check: sends a request and validates the response.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use data_encoding::HEXLOWER;
use http::header::{ACCEPT, CONNECTION, HOST, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use http::{Request, Response};
use http_body_util::Empty;
use hyper::body::{Body as _, Bytes, Incoming};
use lvsmesh_core::body_pattern::{BodyPattern, InvalidPattern};
use lvsmesh_core::model::{self, Header, HttpCheck, Method, Statuses};
use md5::{Digest as _, Md5};

use super::http_page;
use super::interim_responses::InterimResponses;
use crate::external_clients::http_exchange::{exchange, exchange_http2, read_body_into};
use crate::external_clients::tls::Encryption;
use crate::health::command::AllowedPrograms;
use crate::health::connect::{ProbeResult, Target, authority, connect_with_optional_tls};

/// Maximum number of body bytes that are compared with `body` and `digest`. The rest is ignored.
const MAX_BODY_LEN: usize = 1 << 20;

/// The request and expected response of an HTTP health check.
#[derive(Clone, Debug)]
pub(in crate::health) struct HttpProbe {
    host: Option<String>,
    page: HttpCheck,
    /// The compiled [`HttpCheck::body`].
    body_regex: Option<Result<BodyPattern, InvalidPattern>>,
    allowed: Arc<AllowedPrograms>,
    /// Shorter than the probe's timeout, which would blame the real server for a blocked file.
    secret_timeout: Duration,
}

impl HttpProbe {
    pub(super) fn new(
        check: &model::Check,
        page: HttpCheck,
        allowed: Arc<AllowedPrograms>,
    ) -> Self {
        let body_regex = page.body.as_deref().map(BodyPattern::new);
        Self {
            host: check.host.clone(),
            page,
            body_regex,
            allowed,
            secret_timeout: check.timeout / 2,
        }
    }

    /// Returns the URL for messages, such as `http://10.0.0.3:80/health`.
    pub(super) fn url(&self, target: SocketAddr, encrypted: bool) -> String {
        let scheme = if encrypted { "https" } else { "http" };
        // Omit the query string, which may contain a secret.
        format!("{scheme}://{target}{}", self.page.path.split('?').next().unwrap_or_default())
    }

    /// Runs the probe. Once the head has arrived, `at_timeout` may get the result that applies if the time runs out.
    pub(super) async fn run(
        &self,
        target: &Target,
        encryption: Option<&Encryption>,
        at_timeout: &OnceLock<ProbeResult>,
    ) -> ProbeResult {
        if let Some(Err(error)) = &self.body_regex {
            return ProbeResult::NotRun(format!("invalid `check.body`: {error}"));
        }
        let headers = match self.custom_headers().await {
            Ok(headers) => headers,
            Err(result) => return result,
        };
        let url = self.url(target.address, encryption.is_some());
        let mut request = match self.build_request(target.address, encryption.is_some()) {
            Ok(mut request) => {
                request.headers_mut().extend(headers);
                request
            }
            Err(error) => {
                return ProbeResult::NotRun(format!("cannot build the HTTP request: {error}"));
            }
        };
        let connection = match connect_with_optional_tls(target, encryption).await {
            Ok(connection) => connection,
            Err(result) => return result,
        };
        let read = |response| self.check_response(response, &url, at_timeout);
        let interim = InterimResponses::default();
        let response = if self.page.http2 {
            Box::pin(exchange_http2(interim.limit_http2(connection), request, read)).await
        } else {
            let connection = interim.limit_http1(connection, &mut request);
            exchange(connection, request, read).await
        };
        if let Some(fault) = interim.fault() {
            return ProbeResult::Failed(format!("{url}: {fault}"));
        }
        match response {
            Ok(None) => ProbeResult::Healthy,
            Ok(Some(fault)) => ProbeResult::Failed(format!("{url} {fault}")),
            Err(error) if self.page.http2 => {
                ProbeResult::Failed(format!("{url}: no HTTP/2 response: {error}"))
            }
            Err(error) => ProbeResult::Failed(format!("{url}: {error}")),
        }
    }

    /// Returns the configured headers, with the current contents of secret files. They override the default headers.
    async fn custom_headers(&self) -> Result<HeaderMap, ProbeResult> {
        let mut headers = HeaderMap::new();
        for Header { name, value } in &self.page.headers {
            let (value, source) = match value {
                model::HeaderValue::Text(text) => (text.into(), "the document"),
                model::HeaderValue::File(file) => {
                    (self.allowed.read_secret(file, self.secret_timeout).await?, file.as_str())
                }
            };
            let invalid_value =
                |_| ProbeResult::NotRun(format!("{source}: invalid value for the header `{name}`"));
            let mut value = HeaderValue::try_from(value.expose()).map_err(invalid_value)?;
            value.set_sensitive(true);
            let name = HeaderName::try_from(name)
                .map_err(|error| ProbeResult::NotRun(error.to_string()))?;
            headers.append(name, value);
        }
        Ok(headers)
    }

    fn build_request(
        &self,
        target: SocketAddr,
        encrypted: bool,
    ) -> Result<Request<Empty<Bytes>>, http::Error> {
        let authority = authority(self.host.as_deref(), target);
        let (scheme, default_port) = if encrypted { ("https", ":443") } else { ("http", ":80") };
        let host = authority.trim_suffix(default_port);
        let method = match self.page.method {
            Method::Get => http::Method::GET,
            Method::Head => http::Method::HEAD,
        };
        let request =
            Request::builder().method(method).header(USER_AGENT, "lvsmesh").header(ACCEPT, "*/*");
        let path = HttpCheck::encode_path(&self.page.path);
        let request = match self.page.http2 {
            true => request.uri(format!("{scheme}://{host}{path}")),
            false => request.uri(path).header(HOST, host).header(CONNECTION, "close"),
        };
        request.body(Empty::new())
    }

    /// Returns why the response fails the check, or `None` if it passes.
    async fn check_response(
        &self,
        response: Response<Incoming>,
        url: &str,
        at_timeout: &OnceLock<ProbeResult>,
    ) -> Option<String> {
        let (status, body) = (response.status(), response.into_body());
        let contains_status =
            |range: &Statuses| (range.first..=range.last).contains(&status.as_u16());
        if !self.page.status.iter().any(contains_status) {
            return Some(status_fault(status));
        }
        if self.body_regex.is_some() || self.page.digest.is_some() {
            let declared_len = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
            let mut bytes = Vec::with_capacity(declared_len.min(MAX_BODY_LEN));
            // A truncated body is compared as it is.
            let read = read_body_into(&mut bytes, body, MAX_BODY_LEN.into()).await;
            return self.check_contents(&bytes, read.unwrap_or(true));
        }
        if self.page.method == Method::Head {
            return None;
        }
        at_timeout.get_or_init(|| match body.size_hint().exact() {
            Some(length) => {
                ProbeResult::Failed(format!("{url} did not send its {length} bytes in time"))
            }
            // A stream of events may be quiet for longer than any timeout.
            None => ProbeResult::Healthy,
        });
        http_page::discard(body, self.page.http2).await.err()
    }

    /// Returns how `body` differs from what the check expects, if it does.
    fn check_contents(&self, body: &[u8], whole: bool) -> Option<String> {
        if let Some(Ok(body_regex)) = &self.body_regex
            && !body_regex.is_match(body)
        {
            return Some("does not match `check.body`".to_owned());
        }
        let digest = self.page.digest.as_ref()?;
        if !whole {
            return Some(format!(
                "is larger than {MAX_BODY_LEN} bytes, so its MD5 sum cannot be checked"
            ));
        }
        let sum = HEXLOWER.encode(&Md5::digest(body));
        (!sum.eq_ignore_ascii_case(digest)).then(|| format!("has the MD5 sum {sum}"))
    }
}

fn status_fault(status: http::StatusCode) -> String {
    format!("returned HTTP {status}")
}

/// Whether a probe has failed with `fault` because the response had this status.
pub(in crate::health) fn is_fault_of_status(fault: &str, status: http::StatusCode) -> bool {
    fault.ends_with(&status_fault(status))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::future::pending;
    use std::time::Duration;

    use axum::Router;
    use axum::http::StatusCode;
    use axum::routing::get;
    use lvsmesh_core::model::{Check, CheckKind};
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::health::probe::{Probe, ProbeKind};

    async fn listen() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (listener, address)
    }

    async fn probe(address: SocketAddr, page: HttpCheck, timeout: Duration) -> ProbeResult {
        let host = Some("www.example.org".to_owned());
        let check = Check { host, page: Some(page), ..Check::new(CheckKind::Http) };
        Probe {
            kind: ProbeKind::from_check(&check, &Arc::default()),
            target: address.into(),
            timeout,
        }
        .run()
        .await
    }

    fn http_check_for_path(path: &str) -> HttpCheck {
        HttpCheck { path: path.to_owned(), ..HttpCheck::default() }
    }

    #[tokio::test]
    async fn response_passes_only_if_status_body_and_digest_match() {
        let (listener, address) = listen().await;
        let host = |headers: HeaderMap| async move { headers[HOST].to_str().unwrap().to_owned() };
        let router = Router::new()
            .route("/ready", get(async || "all is ready\n"))
            .route("/down", get(async || (StatusCode::SERVICE_UNAVAILABLE, "ready")))
            .route("/host", get(host))
            .route("/full", get(async || "x".repeat((1 << 20) - 1) + "yz"))
            .route("/large", get(async || "x".repeat(MAX_BODY_LEN + 1)));
        tokio::spawn(async move { axum::serve(listener, router).await });

        let page_with = |path: &str, change: fn(&mut HttpCheck)| {
            let mut page = http_check_for_path(path);
            change(&mut page);
            page
        };
        let url = |rest: &str| Some(format!("http://{address}{rest}"));
        #[rustfmt::skip]
        let cases = [
            (http_check_for_path("/ready"),                                                    None),
            (http_check_for_path("/ready?lag<5"),                                              None),
            (http_check_for_path("/down"),                                                     url("/down returned HTTP 503 Service Unavailable")),
            (http_check_for_path("/nowhere"),                                                  url("/nowhere returned HTTP 404 Not Found")),
            (page_with("/down", |p| p.status = vec![Statuses { first: 500, last: 599 }]), None),
            (page_with("/ready", |p| p.method = Method::Head),                       None),
            (page_with("/ready", |p| p.body = Some("^all .* ready$".into())),        url("/ready does not match `check.body`")),
            (page_with("/ready", |p| p.body = Some("is (ready|well)".into())),       None),
            (page_with("/host", |p| p.body = Some(r"^www\.example\.org:\d+$".into())), None),
            (page_with("/ready", |p| p.digest = Some("0E8B9D0C0F6F3A0F0D5C0C6C7B0A1D2E".into())),
                                                                                url("/ready has the MD5 sum SUM")),
            (page_with("/large", |p| p.digest = Some("0".repeat(32))),               url("/large is larger than 1048576 bytes, so its MD5 sum cannot be checked")),
            (page_with("/full", |p| p.body = Some("y".into())),                      None),
            (page_with("/full", |p| p.body = Some("z".into())), url("/full does not match `check.body`")),
            (page_with("/large", |p| p.body = Some("x$".into())),                    None),
        ];
        let sum = Md5::digest(b"all is ready\n");
        let sum: String = sum.iter().map(|byte| format!("{byte:02x}")).collect();
        for (page, expected) in cases {
            let result = probe(address, page.clone(), Duration::from_secs(20)).await;
            let expected = expected.map_or(ProbeResult::Healthy, |fault| {
                ProbeResult::Failed(fault.replace("SUM", &sum))
            });
            assert_eq!(result, expected, "{page:?}");
        }
        let matching_digest =
            HttpCheck { digest: Some(sum.to_uppercase()), ..http_check_for_path("/ready") };
        assert_eq!(
            probe(address, matching_digest, Duration::from_secs(20)).await,
            ProbeResult::Healthy
        );
    }

    #[tokio::test]
    async fn headers_come_from_document_and_secret_files() {
        let (listener, address) = listen().await;
        let echo_headers = |headers: HeaderMap| async move {
            let values = ["x-probe", "authorization", "user-agent"].map(|name| {
                let all: Vec<_> = headers.get_all(name).iter().collect();
                format!("{all:?}")
            });
            values.join(" ")
        };
        let router = Router::new().route("/", get(echo_headers));
        tokio::spawn(async move { axum::serve(listener, router).await });

        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("probe").display().to_string();
        let header = |name: &str, value| Header { name: name.to_owned(), value };
        let secret = header("Authorization", model::HeaderValue::File(file.clone()));
        let text = |text: &str| model::HeaderValue::Text(text.to_owned());
        let headers = vec![header("X-Probe", text("1")), header("user-agent", text("me")), secret];
        let body = r#"^\["1"\] \["Basic YTpi"\] \["me"\]$"#;
        let page = HttpCheck { headers, body: Some(body.to_owned()), ..http_check_for_path("/") };
        let check = Check { page: Some(page), ..Check::new(CheckKind::Http) };
        let allowed =
            Arc::new(AllowedPrograms::new(&crate::config::Checks::default(), directory.path()));
        let run_check = || {
            let kind = ProbeKind::from_check(&check, &allowed);
            async move {
                Probe { kind, target: address.into(), timeout: Duration::from_secs(20) }.run().await
            }
        };
        // A missing secret file is a local problem, not a failure of the real server.
        assert_matches!(run_check().await, ProbeResult::NotRun(reason) if reason.starts_with(&file));
        std::fs::write(&file, "Basic YTpi\n").unwrap();
        assert_eq!(run_check().await, ProbeResult::Healthy);
    }

    /// Starts a server that replies to one request with `bytes`, then closes the connection unless `keep_open` is set.
    async fn spawn_server(bytes: Vec<u8>, keep_open: bool) -> SocketAddr {
        let (listener, address) = listen().await;
        tokio::spawn(async move {
            let (mut connection, _): (TcpStream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let _length = connection.read(&mut request).await.unwrap();
            let _written = connection.write_all(&bytes).await;
            if keep_open {
                pending::<()>().await;
            }
        });
        address
    }

    #[tokio::test]
    async fn probe_fails_in_time_when_server_misbehaves() {
        let head = "HTTP/1.1 200 OK\r\n";
        let endless = format!("{head}\r\n{}", "x".repeat(2 * MAX_BODY_LEN));
        let headers = format!("{head}{}\r\n", "X-Long: yes\r\n".repeat(200));
        #[rustfmt::skip]
        let cases = [
            ("it says nothing",             String::new(),                                  true),
            ("it closes at once",           String::new(),                                  false),
            ("it speaks another protocol",  "220 mail ESMTP\r\n".to_owned(),                true),
            ("half a head",                 head.to_owned(),                                true),
            ("half a body",                 format!("{head}Content-Length: 9\r\n\r\nhalf"), false),
            ("a body that never comes",     format!("{head}Content-Length: 9\r\n\r\nhalf"), true),
            ("no end of headers",           headers,                                        true),
        ];
        for (case, response, keep_open) in cases {
            for http2 in [false, true] {
                let address = spawn_server(response.clone().into_bytes(), keep_open).await;
                let settings =
                    HttpCheck { http2, body: Some("ready".into()), ..http_check_for_path("/") };
                let result = probe(address, settings, Duration::from_millis(300)).await;
                assert_matches!(
                    result,
                    ProbeResult::Failed(_),
                    "{case}, http2 {http2}: {result:?}"
                );
            }
        }
        let address = spawn_server(endless.into_bytes(), true).await;
        let settings = HttpCheck { body: Some("ready".into()), ..http_check_for_path("/") };
        let result = probe(address, settings, Duration::from_secs(20)).await;
        let fault = format!("http://{address}/ does not match `check.body`");
        assert_eq!(result, ProbeResult::Failed(fault), "no more is read than the limit");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

        #[test]
        fn mutated_response_passes_only_if_body_matches(
            changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
            cut in 0_usize..20,
        ) {
            let mut response = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nready".to_vec();
            for (index, value) in changes {
                let index = index.index(response.len());
                response[index] = value;
            }
            response.truncate(response.len() - cut / 2);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let result = runtime.block_on(async {
                let address = spawn_server(response.clone(), false).await;
                let settings = HttpCheck { body: Some("^ready$".into()), ..http_check_for_path("/") };
                probe(address, settings, Duration::from_secs(20)).await
            });
            prop_assert!(result != ProbeResult::Healthy || response.ends_with(b"ready"), "{:?}", response);
        }
    }

    #[tokio::test]
    async fn host_header_is_capitalized_and_many_response_headers_are_accepted() {
        let (listener, address) = listen().await;
        tokio::spawn(async move {
            let (mut stream, mut request) =
                (listener.accept().await.unwrap().0, Vec::with_capacity(1024));
            stream.read_buf(&mut request).await.unwrap();
            assert!(String::from_utf8_lossy(&request).contains("\nHost: "));
            stream
                .write_all(format!("HTTP/1.0 200 OK\r\n{}\r\n", "A: b\r\n".repeat(110)).as_bytes())
                .await
                .unwrap();
        });
        assert_eq!(
            probe(address, http_check_for_path("/"), Duration::from_secs(20)).await,
            ProbeResult::Healthy
        );
    }
}

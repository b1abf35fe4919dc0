//! Asks a real server for a page, and judges the answer.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;

use http::Request;
use http::header::{ACCEPT, CONNECTION, HOST, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use http_body_util::Empty;
use hyper::body::Bytes;
use lvsmesh_core::model::{self, Header, HttpCheck, Method, Statuses};
use md5::{Digest as _, Md5};
use regex_lite::Regex;

use crate::external_clients::http_exchange::{HttpResponse, exchange, exchange_http2};
use crate::external_clients::tls::Encryption;
use crate::health::command::AllowedPrograms;
use crate::health::connect::{ProbeResult, Target, authority, open};

/// Of an answer's body; what comes after it is not looked at.
const MOST: usize = 1 << 20;

/// The request and expected response of an HTTP health check.
#[derive(Clone, Debug)]
pub(in crate::health) struct HttpProbe {
    host: Option<String>,
    page: HttpCheck,
    /// Of [`HttpCheck::body`]. The document's rules have compiled it before.
    expression: Option<Regex>,
    allowed: Arc<AllowedPrograms>,
}

impl HttpProbe {
    pub(super) fn new(
        host: Option<String>,
        page: HttpCheck,
        allowed: Arc<AllowedPrograms>,
    ) -> Self {
        let expression = page.body.as_deref().and_then(|body| Regex::new(body).ok());
        Self { host, page, expression, allowed }
    }

    /// `http://10.0.0.3:80/health`.
    pub(super) fn url(&self, target: SocketAddr, encrypted: bool) -> String {
        let scheme = if encrypted { "https" } else { "http" };
        // The query may be a secret.
        format!("{scheme}://{target}{}", self.page.path.split('?').next().unwrap_or_default())
    }

    pub(super) async fn ask(
        &self,
        target: &Target,
        encryption: Option<&Encryption>,
    ) -> ProbeResult {
        let headers = match self.headers() {
            Ok(headers) => headers,
            Err(found) => return found,
        };
        let connection = match open(target, encryption).await {
            Ok(connection) => connection,
            Err(found) => return found,
        };
        let (target, encrypted) = (target.at, encryption.is_some());
        let url = self.url(target, encrypted);
        let request = match self.request(target, encrypted) {
            Ok(mut request) => {
                request.headers_mut().extend(headers);
                request
            }
            Err(error) => return ProbeResult::Failed(format!("{url}: {error}")),
        };
        let reads = self.expression.is_some() || self.page.digest.is_some();
        let most = if reads { MOST } else { 0 };
        let answer = match self.page.http2 {
            true => exchange_http2(connection, request, most.into()).await,
            false => exchange(connection, request, most).await,
        };
        match answer {
            Ok(answer) => match self.judge(&answer) {
                None => ProbeResult::Well,
                Some(fault) => ProbeResult::Failed(format!("{url} {fault}")),
            },
            Err(error) if self.page.http2 => {
                ProbeResult::Failed(format!("{url}: no HTTP/2 response: {error}"))
            }
            Err(error) => ProbeResult::Failed(format!("{url}: {error}")),
        }
    }

    /// Those that the document says, with secrets as they are now. They replace what every request has.
    fn headers(&self) -> Result<HeaderMap, ProbeResult> {
        let mut headers = HeaderMap::new();
        for Header { name, value } in &self.page.headers {
            let (value, source) = match value {
                model::HeaderValue::Text(text) => (text.into(), "the document"),
                model::HeaderValue::File(file) => (self.allowed.secret(file)?, file.as_str()),
            };
            let wrong = |_| {
                ProbeResult::Unasked(format!("{source}: invalid value for the header `{name}`"))
            };
            let mut value = HeaderValue::try_from(value.expose()).map_err(wrong)?;
            value.set_sensitive(true);
            let name = HeaderName::try_from(name)
                .map_err(|error| ProbeResult::Unasked(error.to_string()))?;
            headers.append(name, value);
        }
        Ok(headers)
    }

    fn request(
        &self,
        target: SocketAddr,
        encrypted: bool,
    ) -> Result<Request<Empty<Bytes>>, http::Error> {
        let authority = authority(self.host.as_deref(), target);
        let (scheme, usual) = if encrypted { ("https", ":443") } else { ("http", ":80") };
        let host = authority.strip_suffix(usual).unwrap_or(&authority);
        let method = match self.page.method {
            Method::Get => http::Method::GET,
            Method::Head => http::Method::HEAD,
        };
        let request =
            Request::builder().method(method).header(USER_AGENT, "lvsmesh").header(ACCEPT, "*/*");
        let path = &self.page.path;
        let request = match self.page.http2 {
            true => request.uri(format!("{scheme}://{host}{path}")),
            false => request.uri(path).header(HOST, host).header(CONNECTION, "close"),
        };
        request.body(Empty::new())
    }

    /// What is wrong with the answer.
    fn judge(&self, answer: &HttpResponse) -> Option<String> {
        let HttpResponse { status, body, whole, .. } = answer;
        let expected = |range: &Statuses| (range.first..=range.last).contains(&status.as_u16());
        if !self.page.status.iter().any(expected) {
            return Some(format!("returned HTTP {status}"));
        }
        if let Some(expression) = &self.expression
            && !expression.is_match(&String::from_utf8_lossy(body))
        {
            return Some("does not match `check.body`".to_owned());
        }
        let digest = self.page.digest.as_ref()?;
        if !whole {
            return Some(format!("is larger than {MOST} bytes, so its MD5 sum cannot be checked"));
        }
        let sum = Md5::digest(body).iter().fold(String::new(), |mut text, byte| {
            // Writing to a string cannot fail.
            let _ok = write!(text, "{byte:02x}");
            text
        });
        (!sum.eq_ignore_ascii_case(digest)).then(|| format!("has the MD5 sum {sum}"))
    }
}

#[cfg(test)]
mod tests {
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
        let at = listener.local_addr().unwrap();
        (listener, at)
    }

    async fn probe(at: SocketAddr, page: HttpCheck, patience: Duration) -> ProbeResult {
        let host = Some("www.example.org".to_owned());
        let check = Check { host, page: Some(page), ..Check::new(CheckKind::Http) };
        Probe { how: ProbeKind::of(&check, &Arc::default()), target: at.into(), patience }
            .run()
            .await
    }

    fn page(path: &str) -> HttpCheck {
        HttpCheck { path: path.to_owned(), ..HttpCheck::default() }
    }

    #[tokio::test]
    async fn an_answer_is_well_if_status_body_and_sum_are() {
        let (listener, at) = listen().await;
        let host = |headers: HeaderMap| async move { headers[HOST].to_str().unwrap().to_owned() };
        let router = Router::new()
            .route("/ready", get(async || "all is ready\n"))
            .route("/down", get(async || (StatusCode::SERVICE_UNAVAILABLE, "ready")))
            .route("/host", get(host))
            .route("/large", get(async || "x".repeat(MOST + 1)));
        tokio::spawn(async move { axum::serve(listener, router).await });

        let with = |path: &str, change: fn(&mut HttpCheck)| {
            let mut page = page(path);
            change(&mut page);
            page
        };
        let url = |rest: &str| Some(format!("http://{at}{rest}"));
        #[rustfmt::skip]
        let cases = [
            (page("/ready"),                                                    None),
            (page("/down"),                                                     url("/down returned HTTP 503 Service Unavailable")),
            (page("/nowhere"),                                                  url("/nowhere returned HTTP 404 Not Found")),
            (with("/down", |p| p.status = vec![Statuses { first: 500, last: 599 }]), None),
            (with("/ready", |p| p.method = Method::Head),                       None),
            (with("/ready", |p| p.body = Some("^all .* ready$".into())),        url("/ready does not match `check.body`")),
            (with("/ready", |p| p.body = Some("is (ready|well)".into())),       None),
            (with("/host", |p| p.body = Some(r"^www\.example\.org:\d+$".into())), None),
            (with("/ready", |p| p.digest = Some("0E8B9D0C0F6F3A0F0D5C0C6C7B0A1D2E".into())),
                                                                                url("/ready has the MD5 sum SUM")),
            (with("/large", |p| p.digest = Some("0".repeat(32))),               url("/large is larger than 1048576 bytes, so its MD5 sum cannot be checked")),
            (with("/large", |p| p.body = Some("x$".into())),                    None),
        ];
        let sum = Md5::digest(b"all is ready\n");
        let sum: String = sum.iter().map(|byte| format!("{byte:02x}")).collect();
        for (page, expected) in cases {
            let found = probe(at, page.clone(), Duration::from_secs(20)).await;
            let expected = expected
                .map_or(ProbeResult::Well, |fault| ProbeResult::Failed(fault.replace("SUM", &sum)));
            assert_eq!(found, expected, "{page:?}");
        }
        let right = HttpCheck { digest: Some(sum.to_uppercase()), ..page("/ready") };
        assert_eq!(probe(at, right, Duration::from_secs(20)).await, ProbeResult::Well);
    }

    #[tokio::test]
    async fn headers_come_from_the_document_and_from_files_with_secrets() {
        let (listener, at) = listen().await;
        let say = |headers: HeaderMap| async move {
            let told = ["x-probe", "authorization", "user-agent"].map(|name| {
                let all: Vec<_> = headers.get_all(name).iter().collect();
                format!("{all:?}")
            });
            told.join(" ")
        };
        let router = Router::new().route("/", get(say));
        tokio::spawn(async move { axum::serve(listener, router).await });

        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("probe").display().to_string();
        let header = |name: &str, value| Header { name: name.to_owned(), value };
        let secret = header("Authorization", model::HeaderValue::File(file.clone()));
        let text = |text: &str| model::HeaderValue::Text(text.to_owned());
        let headers = vec![header("X-Probe", text("1")), header("user-agent", text("me")), secret];
        let body = r#"^\["1"\] \["Basic YTpi"\] \["me"\]$"#;
        let page = HttpCheck { headers, body: Some(body.to_owned()), ..page("/") };
        let check = Check { page: Some(page), ..Check::new(CheckKind::Http) };
        let allowed =
            Arc::new(AllowedPrograms::new(&crate::config::Checks::default(), directory.path()));
        let ask = || {
            let how = ProbeKind::of(&check, &allowed);
            async move {
                Probe { how, target: at.into(), patience: Duration::from_secs(20) }.run().await
            }
        };
        // A secret that is missing here says nothing of the real server.
        assert!(matches!(ask().await, ProbeResult::Unasked(why) if why.starts_with(&file)));
        std::fs::write(&file, "Basic YTpi\n").unwrap();
        assert_eq!(ask().await, ProbeResult::Well);
    }

    /// Answers one request with these bytes, and then keeps the connection or closes it.
    async fn answering(bytes: Vec<u8>, keeps: bool) -> SocketAddr {
        let (listener, at) = listen().await;
        tokio::spawn(async move {
            let (mut connection, _): (TcpStream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let _length = connection.read(&mut request).await.unwrap();
            let _written = connection.write_all(&bytes).await;
            if keeps {
                pending::<()>().await;
            }
        });
        at
    }

    #[tokio::test]
    async fn a_server_that_lies_or_never_ends_is_down_in_time() {
        let head = "HTTP/1.1 200 OK\r\n";
        let endless = format!("{head}\r\n{}", "x".repeat(2 * MOST));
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
        for (why, answer, keeps) in cases {
            for http2 in [false, true] {
                let at = answering(answer.clone().into_bytes(), keeps).await;
                let asked = HttpCheck { http2, body: Some("ready".into()), ..page("/") };
                let found = probe(at, asked, Duration::from_millis(300)).await;
                assert!(matches!(found, ProbeResult::Failed(_)), "{why}, http2 {http2}: {found:?}");
            }
        }
        let at = answering(endless.into_bytes(), true).await;
        let asked = HttpCheck { body: Some("ready".into()), ..page("/") };
        let found = probe(at, asked, Duration::from_secs(20)).await;
        let fault = format!("http://{at}/ does not match `check.body`");
        assert_eq!(found, ProbeResult::Failed(fault), "no more is read than the limit");
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

        /// Whatever becomes of an answer on its way, the page is well only if what was asked for is in it.
        #[test]
        fn an_answer_that_was_changed_is_never_well_by_mistake(
            changes in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
            cut in 0_usize..20,
        ) {
            let mut answer = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nready".to_vec();
            for (place, value) in changes {
                let place = place.index(answer.len());
                answer[place] = value;
            }
            answer.truncate(answer.len() - cut / 2);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let found = runtime.block_on(async {
                let at = answering(answer.clone(), false).await;
                let asked = HttpCheck { body: Some("^ready$".into()), ..page("/") };
                probe(at, asked, Duration::from_secs(20)).await
            });
            prop_assert!(found != ProbeResult::Well || answer.ends_with(b"ready"), "{:?}", answer);
        }
    }

    #[tokio::test]
    async fn a_server_may_need_a_capitalized_host_and_send_many_headers() {
        let (listener, at) = listen().await;
        tokio::spawn(async move {
            let (mut stream, mut request) = (listener.accept().await.unwrap().0, Vec::new());
            stream.read_buf(&mut request).await.unwrap();
            assert!(String::from_utf8_lossy(&request).contains("\nHost: "));
            stream
                .write_all(format!("HTTP/1.0 200 OK\r\n{}\r\n", "A: b\r\n".repeat(110)).as_bytes())
                .await
                .unwrap();
        });
        assert_eq!(probe(at, page("/"), Duration::from_secs(20)).await, ProbeResult::Well);
    }
}

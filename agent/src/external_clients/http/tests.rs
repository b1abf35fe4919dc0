use axum::Router;
use axum::extract::Query;
use axum::response::Redirect;
use axum::routing::any;
use http::HeaderMap;
use tokio::net::TcpListener;

use super::*;
use crate::fixtures::ReservedPort;

/// Starts a server: `/echo` returns the credentials and body, `/to?url=` redirects with 301, and `/loop` redirects to
/// itself.
async fn start_server() -> String {
    let echo = async |headers: HeaderMap, body: String| {
        let authorization = headers.get(AUTHORIZATION).map_or("none", |it| it.to_str().unwrap());
        format!("{authorization}, {body}")
    };
    let redirect = async |Query(query): Query<Vec<(String, String)>>| {
        (StatusCode::MOVED_PERMANENTLY, [(LOCATION, query[0].1.clone())])
    };
    let router = Router::new()
        .route("/echo", any(echo))
        .route("/to", any(redirect))
        .route("/loop", any(async || Redirect::temporary("/loop")));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

fn request_with_token(url: String) -> Request {
    Request::new(url, Tls::default()).bearer(Some(&"marker".into()))
}

async fn fetch_text(request: Request) -> Result<String, String> {
    Ok(String::from_utf8(request.fetch(1000).await?.into_success_body()?).unwrap())
}

#[tokio::test]
async fn same_origin_redirect_keeps_token_and_body() {
    let url = format!("{}/to?url=/echo", start_server().await);
    assert_eq!(
        fetch_text(request_with_token(url).post("body")).await.unwrap(),
        "Bearer marker, body"
    );
}

#[tokio::test]
async fn cross_origin_redirect_drops_token_and_refuses_body() {
    let (first, second) = (start_server().await, start_server().await);
    let url = format!("{first}/to?url={second}/to?url=/echo");
    assert_eq!(fetch_text(request_with_token(url.clone())).await.unwrap(), "none, ");
    let refused = fetch_text(request_with_token(url).post("password")).await.unwrap_err();
    assert_eq!(refused, format!("refusing a redirect to another server, {second}"));
}

#[tokio::test]
async fn body_may_have_exactly_the_maximum_size() {
    let url = format!("{}/echo", start_server().await);
    let echo = |length: usize| {
        let request = Request::new(url.clone(), Tls::default());
        fetch_text(request.post("x".repeat(length - "none, ".len())))
    };
    assert_eq!(echo(1000).await.map(|text| text.len()), Ok(1000));
    assert_eq!(echo(1001).await, Err(ClientError::TooLarge(1000).to_string()));
}

#[tokio::test]
async fn redirect_loop_fails_at_limit() {
    let url = format!("{}/loop", start_server().await);
    assert_eq!(
        fetch_text(request_with_token(url)).await.unwrap_err(),
        "refusing a redirect after 10 others"
    );
}

#[tokio::test]
async fn debug_output_and_errors_omit_secrets() {
    let closed = ReservedPort::new();
    let request = request_with_token(format!("http://{}/marker", closed.address())).post("marker");
    assert!(!format!("{request:?}").contains("marker"));
    assert_eq!(fetch_text(request).await.unwrap_err(), "Connection refused (os error 111)");
}

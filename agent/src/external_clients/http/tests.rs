use axum::Router;
use axum::extract::Query;
use axum::response::Redirect;
use axum::routing::any;
use http::HeaderMap;
use tokio::net::TcpListener;

use super::*;
use crate::fixtures::ReservedPort;

/// `/echo` answers with the credentials and the body, `/to?url=` redirects for good, and `/loop` for ever.
async fn server() -> String {
    let echo = async |headers: HeaderMap, body: String| {
        let sent = headers.get(AUTHORIZATION).map_or("none", |it| it.to_str().unwrap());
        format!("{sent}, {body}")
    };
    let to = async |Query(query): Query<Vec<(String, String)>>| {
        (StatusCode::MOVED_PERMANENTLY, [(LOCATION, query[0].1.clone())])
    };
    let router = Router::new()
        .route("/echo", any(echo))
        .route("/to", any(to))
        .route("/loop", any(async || Redirect::temporary("/loop")));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, router).await });
    url
}

fn request(url: String) -> Request {
    Request::new(url, Tls::default()).bearer(Some(&"marker".into()))
}

async fn text(request: Request) -> Result<String, String> {
    Ok(String::from_utf8(request.answer(1000).await?.page()?).unwrap())
}

#[tokio::test]
async fn a_redirect_on_one_server_keeps_the_token_and_the_body() {
    let url = format!("{}/to?url=/echo", server().await);
    assert_eq!(text(request(url).post("body")).await.unwrap(), "Bearer marker, body");
}

#[tokio::test]
async fn another_server_gets_no_token_however_often_it_redirects_and_no_body() {
    let (first, second) = (server().await, server().await);
    let url = format!("{first}/to?url={second}/to?url=/echo");
    assert_eq!(text(request(url.clone())).await.unwrap(), "none, ");
    let refused = text(request(url).post("password")).await.unwrap_err();
    assert_eq!(refused, format!("refusing a redirect to another server, {second}"));
}

#[tokio::test]
async fn a_loop_of_redirects_ends() {
    let url = format!("{}/loop", server().await);
    assert_eq!(text(request(url)).await.unwrap_err(), "refusing a redirect after 10 others");
}

#[tokio::test]
async fn neither_a_request_nor_its_error_shows_a_secret() {
    let closed = ReservedPort::new();
    let request = request(format!("http://{}/marker", closed.address())).post("marker");
    assert!(!format!("{request:?}").contains("marker"));
    assert_eq!(text(request).await.unwrap_err(), "Connection refused (os error 111)");
}

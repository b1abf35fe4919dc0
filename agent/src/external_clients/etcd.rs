//! etcd v3 client, shared by discovery and service registration. Uses the JSON gateway on each member's client port.

use std::collections::BTreeMap;
use std::time::Duration;

use data_encoding::BASE64;
use lvsmesh_core::model::{EtcdSource, Secret};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::error::ClientError;
use super::http::Request;
use super::http_exchange::BodyLimit;
use super::secret_files::Secrets;
use crate::blocking::queue;

/// Time after which a request fails over to the next member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Enough for half a million real servers.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Client for an etcd cluster that fails over between its members.
#[derive(Debug)]
pub(crate) struct EtcdClient {
    source: EtcdSource,
    secrets: Secrets,
    /// Index of the endpoint that responded last.
    endpoint_index: usize,
    /// Auth token from the last login. etcd expires it after a few idle minutes.
    token: Option<Secret>,
}

#[derive(Deserialize)]
struct LoginResponse {
    token: String,
}

/// Response to a range request.
#[derive(Debug, Deserialize)]
pub(crate) struct Range {
    pub header: Header,
    /// Absent if there are no keys.
    #[serde(default)]
    pub kvs: Vec<Pair>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Header {
    /// Revision of the whole store, as a decimal string.
    pub revision: String,
}

/// A key and its value, both Base64-encoded.
#[derive(Debug, Deserialize)]
pub(crate) struct Pair {
    /// The Base64-encoded key. Never empty.
    pub key: String,
    /// The Base64-encoded value. etcd omits the field if the value is empty.
    #[serde(default)]
    pub value: String,
}

impl EtcdClient {
    #[must_use]
    pub(crate) fn new(source: &EtcdSource, secrets: &Secrets) -> Self {
        Self { source: source.clone(), secrets: secrets.clone(), endpoint_index: 0, token: None }
    }

    /// Lists all keys under the configured prefix.
    ///
    /// # Errors
    ///
    /// See [`Self::request`].
    pub(crate) async fn list(&mut self) -> Result<Range, ClientError> {
        let [key, end] = prefix_range(&self.source.prefix);
        let parse = |response: Vec<u8>| {
            queue::DISCOVERY.run(response.len(), move || parse_response(&response))
        };
        self.request_and_parse("kv/range", &json!({ "key": key, "range_end": end }), parse).await
    }

    /// Moves on to a member that can serve a linearizable read, unless the current one can.
    pub(crate) async fn select_member(&mut self) -> Result<(), ClientError> {
        let [key, _] = prefix_range(&self.source.prefix);
        let body = json!({ "key": key, "count_only": true });
        self.request::<Range>("kv/range", &body).await.map(drop)
    }

    /// Posts JSON to each member in turn until one succeeds, starting with the member that responded last.
    ///
    /// # Errors
    ///
    /// If all members fail. The error lists each member's failure.
    pub(crate) async fn request<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &Value,
    ) -> Result<T, ClientError> {
        self.request_and_parse(path, body, |response| async move { parse_response(&response) })
            .await
    }

    /// Like [`Self::request`]. A member whose response `parse` rejects has failed.
    async fn request_and_parse<T, F: Future<Output = Result<T, ClientError>>>(
        &mut self,
        path: &str,
        body: &Value,
        parse: impl Fn(Vec<u8>) -> F,
    ) -> Result<T, ClientError> {
        let mut failures = BTreeMap::new();
        for _ in 0..self.source.endpoints.len() {
            let limit = BodyLimit { bytes: MAX_RESPONSE_BYTES, lines: Some(1) };
            let response =
                timeout(REQUEST_TIMEOUT, self.send_authenticated(path, body, limit)).await;
            let response = match response.unwrap_or(Err(ClientError::Timeout(REQUEST_TIMEOUT))) {
                Ok(response) => parse(response).await,
                Err(reason) => Err(reason),
            };
            match response {
                Ok(response) => return Ok(response),
                Err(reason) => {
                    let server = format!("etcd at {}", self.current_endpoint());
                    failures.insert(self.endpoint_index, (server, reason));
                    self.endpoint_index = (self.endpoint_index + 1) % self.source.endpoints.len();
                }
            }
        }
        // List the errors in configuration order, so that the same failure always produces the same message.
        Err(ClientError::Servers(failures.into_values().collect()))
    }

    /// Waits until a key under the prefix changes after `revision`, or the watch ends because the revision was
    /// compacted or the server went away.
    ///
    /// # Errors
    ///
    /// If the watch request to the current member fails.
    pub(crate) async fn watch(&mut self, revision: u64) -> Result<(), ClientError> {
        let [key, end] = prefix_range(&self.source.prefix);
        let start_revision = (revision + 1).to_string();
        let body = json!({ "create_request": { "key": key, "range_end": end, "start_revision": start_revision } });
        // The first line confirms the watch. After any second line, the caller re-reads the keys.
        let limit = BodyLimit { bytes: MAX_RESPONSE_BYTES, lines: Some(2) };
        self.send_authenticated("watch", &body, limit).await.map(drop)
    }

    fn current_endpoint(&self) -> &str {
        self.source.endpoints.get(self.endpoint_index).map_or("", String::as_str)
    }

    async fn send_authenticated(
        &mut self,
        path: &str,
        body: &Value,
        limit: BodyLimit,
    ) -> Result<Vec<u8>, ClientError> {
        if self.token.is_some()
            && let Ok(response) = self.send(path, self.token.clone(), body, limit).await
        {
            return Ok(response);
        }
        // The cached token may have been rejected, so log in again.
        self.token = None;
        self.token = self.login().await?;
        self.send(path, self.token.clone(), body, limit).await
    }

    async fn send(
        &self,
        path: &str,
        token: Option<Secret>,
        body: &Value,
        limit: BodyLimit,
    ) -> Result<Vec<u8>, ClientError> {
        let url = format!("{}/v3/{path}", self.current_endpoint().trim_end_matches('/'));
        let tls = (&self.source.tls, self.source.verify);
        let request = Request::load(url, None, tls, &self.secrets).await?.post(body.to_string());
        Request { authorization: token, ..request }.fetch(limit).await?.into_success_body()
    }

    /// Authenticates and returns a token, or `None` if no user and password are configured.
    async fn login(&self) -> Result<Option<Secret>, ClientError> {
        let EtcdSource { user, password_file, .. } = &self.source;
        let (Some(user), Some(file)) = (user, password_file) else { return Ok(None) };
        let password = self.secrets.load(file).await?;
        let body = json!({ "name": user, "password": password.expose() });
        let login = self.send("auth/authenticate", None, &body, MAX_RESPONSE_BYTES.into()).await?;
        Ok(Some(parse_response::<LoginResponse>(&login)?.token.into()))
    }
}

/// Returns the Base64-encoded start key and exclusive end key of all keys with `prefix`.
fn prefix_range(prefix: &str) -> [String; 2] {
    let mut end = prefix.as_bytes().to_vec();
    // UTF-8 never contains the byte 255, so this cannot saturate.
    if let Some(last) = end.last_mut() {
        *last = last.saturating_add(1);
    }
    [BASE64.encode(prefix.as_bytes()), BASE64.encode(&end)]
}

fn parse_response<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(bytes).map_err(|error| ClientError::invalid("response from etcd", error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_range_ends_after_last_key_with_prefix() {
        let decoded = |text: &String| String::from_utf8(BASE64.decode(text.as_bytes()).unwrap());
        assert_eq!(
            prefix_range("web/").iter().map(decoded).collect::<Result<Vec<_>, _>>().unwrap(),
            ["web/", "web0"]
        );
    }
}

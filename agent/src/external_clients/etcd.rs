//! Version 3 of etcd over its JSON gateway, which every member has on its client port, for whoever reads keys and whoever writes them.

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
use super::http_exchange::Extent;
use super::secret_files::Secrets;

/// A member whose answer is not there by then is taken for dead.
const PATIENCE: Duration = Duration::from_secs(5);

/// Of an answer, in bytes: half a million real servers take less.
const MOST: usize = 64 << 20;

/// The members of one etcd.
#[derive(Debug)]
pub struct Members {
    source: EtcdSource,
    secrets: Secrets,
    /// The one that answered last.
    turn: usize,
    /// What stands for user and password; etcd forgets it after some minutes without use.
    token: Option<Secret>,
}

#[derive(Deserialize)]
struct Login {
    token: String,
}

/// The keys of a range, and when that was so.
#[derive(Debug, Deserialize)]
pub struct Range {
    /// Of the whole store.
    pub header: Header,
    /// Absent if there are no keys.
    #[serde(default)]
    pub kvs: Vec<Pair>,
}

/// What comes with each answer.
#[derive(Debug, Deserialize)]
pub struct Header {
    /// A number.
    pub revision: String,
}

/// A key with its value, both as BASE64.
#[derive(Debug, Deserialize)]
pub struct Pair {
    /// Never empty.
    pub key: String,
    /// Absent if it is empty.
    #[serde(default)]
    pub value: String,
}

impl Members {
    /// Those that the document names.
    #[must_use]
    pub fn new(source: &EtcdSource, secrets: &Secrets) -> Self {
        Self { source: source.clone(), secrets: secrets.clone(), turn: 0, token: None }
    }

    /// Everything below the document's prefix.
    ///
    /// # Errors
    ///
    /// As [`Self::ask`].
    pub async fn list(&mut self) -> Result<Range, ClientError> {
        let [key, end] = span(&self.source.prefix);
        self.ask("kv/range", &json!({ "key": key, "range_end": end })).await
    }

    /// Sends JSON to whichever member answers, beginning with the one that did so last.
    ///
    /// # Errors
    ///
    /// If none does, what is wrong with each, in one line.
    pub async fn ask<T: DeserializeOwned>(
        &mut self,
        path: &str,
        sent: &Value,
    ) -> Result<T, ClientError> {
        let mut failures = BTreeMap::new();
        for _ in 0..self.source.endpoints.len() {
            let extent = Extent { bytes: MOST, lines: Some(1) };
            let answer = timeout(PATIENCE, self.call(path, sent, extent)).await;
            let answer = answer.unwrap_or(Err(ClientError::Timeout(PATIENCE)));
            match answer.and_then(|answer| read(&answer)) {
                Ok(answer) => return Ok(answer),
                Err(reason) => {
                    failures.insert(self.turn, (format!("etcd at {}", self.endpoint()), reason));
                    self.turn = (self.turn + 1) % self.source.endpoints.len();
                }
            }
        }
        // In the document's order, whoever was asked first: the same words for the same trouble.
        Err(ClientError::Servers(failures.into_values().collect()))
    }

    /// Returns when something below the prefix has changed since that revision, or when that cannot be told: it is compacted, or the server has gone.
    ///
    /// # Errors
    ///
    /// If the member that answered last does not take the question.
    pub async fn watch(&mut self, revision: u64) -> Result<(), ClientError> {
        let [key, end] = span(&self.source.prefix);
        let next = (revision + 1).to_string();
        let sent =
            json!({ "create_request": { "key": key, "range_end": end, "start_revision": next } });
        // The first line says that the watch is there. Whatever the second one says, the keys are read again.
        let extent = Extent { bytes: MOST, lines: Some(2) };
        self.call("watch", &sent, extent).await.map(drop)
    }

    fn endpoint(&self) -> &str {
        self.source.endpoints.get(self.turn).map_or("", String::as_str)
    }

    async fn call(
        &mut self,
        path: &str,
        sent: &Value,
        extent: Extent,
    ) -> Result<Vec<u8>, ClientError> {
        let known = self.token.take();
        if let Some(known) = known
            && let Ok(answer) = self.send(path, Some(known.clone()), sent, extent).await
        {
            self.token = Some(known);
            return Ok(answer);
        }
        // It may be the token that was not taken.
        let token = self.login().await?;
        let answer = self.send(path, token.clone(), sent, extent).await?;
        self.token = token;
        Ok(answer)
    }

    async fn send(
        &self,
        path: &str,
        token: Option<Secret>,
        sent: &Value,
        extent: Extent,
    ) -> Result<Vec<u8>, ClientError> {
        let url = format!("{}/v3/{path}", self.endpoint().trim_end_matches('/'));
        let tls = (&self.source.tls, self.source.verify);
        let request = Request::with_files(url, None, tls, &self.secrets)?.post(sent.to_string());
        Request { authorization: token, ..request }.answer(extent).await?.page()
    }

    /// A token for whoever asks with a password.
    async fn login(&self) -> Result<Option<Secret>, ClientError> {
        let EtcdSource { user, password_file, .. } = &self.source;
        let (Some(user), Some(file)) = (user, password_file) else { return Ok(None) };
        let sent = json!({ "name": user, "password": self.secrets.read(file)?.expose() });
        let login = self.send("auth/authenticate", None, &sent, MOST.into()).await?;
        Ok(Some(read::<Login>(&login)?.token.into()))
    }
}

/// The first key with that beginning, and the first one after all of them.
fn span(prefix: &str) -> [String; 2] {
    let mut end = prefix.as_bytes().to_vec();
    // No byte of UTF-8 is 255.
    if let Some(last) = end.last_mut() {
        *last = last.saturating_add(1);
    }
    [BASE64.encode(prefix.as_bytes()), BASE64.encode(&end)]
}

fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, ClientError> {
    serde_json::from_slice(bytes).map_err(|error| ClientError::invalid("response from etcd", error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_a_span_of_keys() {
        let decoded = |text: &String| String::from_utf8(BASE64.decode(text.as_bytes()).unwrap());
        assert_eq!(
            span("web/").iter().map(decoded).collect::<Result<Vec<_>, _>>().unwrap(),
            ["web/", "web0"]
        );
    }
}

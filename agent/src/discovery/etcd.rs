//! etcd discovery: each key under a prefix holds `file_sd` target groups, so that each real server can register itself.

use std::time::Duration;

use data_encoding::{BASE64, DecodeError};
use lvsmesh_common::text::target_list::{self, TargetListError};
use lvsmesh_common::text::{Text, Unreadable};
use lvsmesh_core::discovery::{Targets, Warnings};
use lvsmesh_core::model::EtcdSource;
use tokio::time::{sleep, timeout};

use super::source::Source;
use crate::blocking::queue;
use crate::external_clients::error::ClientError;
use crate::external_clients::etcd::{EtcdClient, Pair};
use crate::external_clients::secret_files::Secrets;

/// After this time without a change, the member is tested and the watch is renewed, because a hung member does not
/// close its connection.
const WATCH_TIMEOUT: Duration = Duration::from_secs(3);
/// The keys are re-read after this many watches, so that etcd need not search a long history for the next.
const MAX_WATCHES: u32 = 20;

const RETRY_DELAY: Duration = Duration::from_secs(2);
const MIN_WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// Discovery source that watches an etcd key prefix.
#[derive(Debug)]
pub(super) struct Etcd {
    client: EtcdClient,
    /// etcd revision of the last response, if any.
    last_etcd_revision: Option<u64>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum EtcdError {
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error("etcd: {0}")]
    NoValidValue(ValueError),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ValueError {
    #[error("{key}: {cause}")]
    Base64 { key: String, cause: DecodeError },
    #[error("{key}: {cause}")]
    Unreadable { key: String, cause: Unreadable },
    #[error("{}", cause.format_for_file(key))]
    InvalidTargets { key: String, cause: TargetListError },
}

impl Etcd {
    pub(super) fn new(source: &EtcdSource, secrets: &Secrets) -> Self {
        Self { client: EtcdClient::new(source, secrets), last_etcd_revision: None }
    }
}

impl Source for Etcd {
    type Error = EtcdError;

    async fn wait_until_due(&mut self) {
        let Some(revision) = self.last_etcd_revision else { return sleep(RETRY_DELAY).await };
        sleep(MIN_WATCH_INTERVAL).await;
        for _ in 0..MAX_WATCHES {
            match timeout(WATCH_TIMEOUT, self.client.watch(revision)).await {
                Ok(Ok(())) => return,
                Ok(Err(_)) => return sleep(RETRY_DELAY).await,
                // The next snapshot reports the error.
                Err(_) if self.client.select_member().await.is_err() => return,
                Err(_) => {}
            }
        }
    }

    async fn snapshot(&mut self) -> Result<Targets, EtcdError> {
        self.last_etcd_revision = None;
        let range = self.client.list().await?;
        self.last_etcd_revision = range.header.revision.parse().ok();
        let input_len = range.kvs.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
        let found = queue::DISCOVERY.run(input_len, move || parse_key_values(&range.kvs)).await;
        found.map_err(EtcdError::NoValidValue)
    }
}

/// Parses the real servers of all keys. An invalid value is skipped with a warning, because keys may have different
/// writers. Fails if all values are invalid.
fn parse_key_values(pairs: &[Pair]) -> Result<Targets, ValueError> {
    let mut real_servers = Vec::new();
    let mut warnings = Warnings::default();
    let mut invalid_values = Warnings::default();
    let mut first_error = None;
    for pair in pairs {
        let key = BASE64.decode(pair.key.as_bytes()).unwrap_or_default();
        let key = String::from_utf8_lossy_owned(key);
        match parse_value(&key, &pair.value) {
            Ok(found) => {
                real_servers.extend(found.real_servers);
                for reason in &found.ignored {
                    warnings.add(|| format!("{key}: {reason}"));
                }
                warnings.omitted += found.more_ignored;
            }
            Err(error) => {
                invalid_values.add(|| error.to_string());
                first_error.get_or_insert(error);
            }
        }
    }
    if let Some(error) = first_error.filter(|_| invalid_values.count() == pairs.len()) {
        return Err(error);
    }
    warnings.append(invalid_values);
    Ok(Targets { real_servers, ..Targets::default() }.with_warnings(warnings))
}

fn parse_value(key: &str, value: &str) -> Result<Targets, ValueError> {
    let value = BASE64
        .decode(value.as_bytes())
        .map_err(|cause| ValueError::Base64 { key: key.to_owned(), cause })?;
    let value = Text::decode(value)
        .map_err(|cause| ValueError::Unreadable { key: key.to_owned(), cause })?;
    target_list::from_json_list_or_group(&value)
        .map_err(|cause| ValueError::InvalidTargets { key: key.to_owned(), cause })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn refused_watch_is_not_retried_at_once() {
        let source = EtcdSource {
            endpoints: vec!["http://127.0.0.1:0".to_owned()],
            prefix: "/web/".to_owned(),
            user: None,
            password_file: None,
            verify: true,
            tls: Default::default(),
        };
        let mut etcd = Etcd {
            last_etcd_revision: Some(1),
            ..Etcd::new(&source, &Secrets::below("/".as_ref()))
        };
        assert!(timeout(RETRY_DELAY / 2, etcd.wait_until_due()).await.is_err());
    }

    #[test]
    fn target_groups_are_parsed_and_invalid_values_are_skipped() {
        let pair = |key: &str, value: &str| Pair {
            key: BASE64.encode(key.as_bytes()),
            value: BASE64.encode(value.as_bytes()),
        };
        let good = [
            pair("web/a", r#"{"targets": ["10.0.0.1:80"], "weight": 3}"#),
            pair("web/b", r#"[{"targets": ["10.0.0.2:80"]}, {"targets": ["10.0.0.3:80"]}]"#),
        ];
        let bad = pair("web/c", "10.0.0.4:80");
        let found = parse_key_values(&good).unwrap();
        let formatted =
            found.real_servers.iter().map(|it| format!("{} {}", it.socket_addr(), it.weight));
        let expected = ["10.0.0.1:80 3", "10.0.0.2:80 1", "10.0.0.3:80 1"];
        assert_eq!(formatted.collect::<Vec<_>>(), expected);
        let [first, second] = good;
        let found = parse_key_values(&[first, bad, second]).unwrap();
        assert_eq!(found.real_servers.len(), 3, "one writer's fault is not the others'");
        assert!(found.ignored[0].starts_with("web/c:1"), "{:?}", found.ignored);
        let error = parse_key_values(&[pair("web/c", "{}")]).unwrap_err().to_string();
        assert_eq!(error, "web/c: [0].targets: is missing");
        assert_eq!(parse_key_values(&[]).unwrap(), Targets::default());
    }

    #[test]
    fn warnings_of_all_keys_are_counted_and_only_the_first_are_kept() {
        let pair = |value: &str| Pair {
            key: BASE64.encode(b"web"),
            value: BASE64.encode(value.as_bytes()),
        };
        let host_names = format!(r#"{{"targets": {:?}}}"#, ["web:80"; 150]);
        let mut pairs = vec![pair(&host_names), pair(&host_names)];
        pairs.extend((0..200).map(|_| pair("7")));
        let found = parse_key_values(&pairs).unwrap();
        assert_eq!((found.ignored.len(), found.more_ignored), (100, 400));
        assert!(parse_key_values(&pairs[2..]).is_err(), "every value is invalid");
    }
}

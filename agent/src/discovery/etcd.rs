//! Real servers from an etcd: each key below a prefix has a value in the form of a file's groups, so that each real server can register itself.

use std::time::Duration;

use data_encoding::BASE64;
use lvsmesh_common::text::{self, Text};
use lvsmesh_core::discovery::{Targets, targets};
use lvsmesh_core::document::Value;
use lvsmesh_core::model::EtcdSource;
use tokio::time::{sleep, timeout};

use super::source::Source;
use crate::external_clients::etcd::{Members, Pair};
use crate::external_clients::secret_files::Secrets;

/// The keys are read again after so long although no change was heard of: a machine that vanishes closes no connection.
const WATCH: Duration = Duration::from_secs(60);

/// After a failure, and at the least between two watches.
const REST: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(200);

/// Keys that are read, and watched for changes.
#[derive(Debug)]
pub(super) struct Etcd {
    members: Members,
    /// Revision of the last answer; `None` if there is none.
    revision: Option<u64>,
}

impl Etcd {
    pub(super) fn new(source: &EtcdSource, secrets: &Secrets) -> Self {
        Self { members: Members::new(source, secrets), revision: None }
    }
}

impl Source for Etcd {
    async fn due(&mut self) {
        let Some(revision) = self.revision else { return sleep(REST).await };
        sleep(PAUSE).await;
        if let Ok(Err(_)) = timeout(WATCH, self.members.watch(revision)).await {
            // The next snapshot says why.
            sleep(PAUSE).await;
        }
    }

    async fn snapshot(&mut self) -> Result<Targets, String> {
        self.revision = None;
        let range = self.members.list().await?;
        self.revision = range.header.revision.parse().ok();
        groups(&range.kvs).map_err(|reason| format!("etcd: {reason}"))
    }
}

/// The real servers of all keys. A value that cannot be read is passed over by name, as it may be one of many writers'; if none can, that is a failure.
fn groups(pairs: &[Pair]) -> Result<Targets, String> {
    let mut all = Targets::default();
    let mut wrong = Vec::new();
    for pair in pairs {
        let key = BASE64.decode(pair.key.as_bytes()).unwrap_or_default();
        let key = String::from_utf8_lossy(&key).into_owned();
        match group(&key, &pair.value) {
            Ok(found) => {
                all.real_servers.extend(found.real_servers);
                all.ignored.extend(found.ignored.iter().map(|why| format!("{key}: {why}")));
            }
            Err(why) => wrong.push(why),
        }
    }
    match wrong.first() {
        Some(why) if wrong.len() == pairs.len() => Err(why.clone()),
        Some(_) | None => {
            all.ignored.extend(wrong);
            Ok(all)
        }
    }
}

fn group(key: &str, value: &str) -> Result<Targets, String> {
    let failed = |error: String| format!("{key}: {error}");
    let value = BASE64.decode(value.as_bytes()).map_err(|error| failed(error.to_string()))?;
    let value = Text::decode(value).map_err(|error| failed(error.to_string()))?;
    let tree = text::json(&value).map_err(|fault| fault.of(key).to_string())?;
    let is_list = matches!(tree, Value::List(_));
    let tree = if is_list { tree } else { Value::List(vec![tree]) };
    targets(&tree).map_err(|fault| failed(fault.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_has_a_group_or_several() {
        let pair = |key: &str, value: &str| Pair {
            key: BASE64.encode(key.as_bytes()),
            value: BASE64.encode(value.as_bytes()),
        };
        let good = [
            pair("web/a", r#"{"targets": ["10.0.0.1:80"], "weight": 3}"#),
            pair("web/b", r#"[{"targets": ["10.0.0.2:80"]}, {"targets": ["10.0.0.3:80"]}]"#),
        ];
        let bad = pair("web/c", "10.0.0.4:80");
        let found = groups(&good).unwrap();
        let shown =
            found.real_servers.iter().map(|it| format!("{} {}", it.socket_addr(), it.weight));
        let expected = ["10.0.0.1:80 3", "10.0.0.2:80 1", "10.0.0.3:80 1"];
        assert_eq!(shown.collect::<Vec<_>>(), expected);
        let [one, other] = good;
        let found = groups(&[one, bad, other]).unwrap();
        assert_eq!(found.real_servers.len(), 3, "one writer's fault is not the others'");
        assert!(found.ignored[0].starts_with("web/c:1"), "{:?}", found.ignored);
        let why = groups(&[pair("web/c", "{}")]).unwrap_err();
        assert_eq!(why, "web/c: [0].targets: is missing");
        assert_eq!(groups(&[]).unwrap(), Targets::default());
    }
}

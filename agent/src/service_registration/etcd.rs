//! Keys of an etcd in the form in which `CoreDNS` serves names from there: `PREFIX/SERVICE/FLEET-ADDRESS` is `{"host": ADDRESS, "port": PORT}`.
//!
//! All keys of a leader hang on one lease, and vanish when nobody renews it. The next leader puts them on its own.

use std::collections::BTreeSet;
use std::time::Duration;

use data_encoding::BASE64;
use lvsmesh_core::model::EtcdSource;
use lvsmesh_core::service_registration::{Change, Entry};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::registry_client::Registry;
use crate::external_clients::etcd::{Members, Pair};
use crate::external_clients::secret_files::Secrets;

/// What a member takes in one transaction, unless its `max-txn-ops` says otherwise, is 128.
const AT_ONCE: usize = 100;

/// An etcd that is told of services.
#[derive(Debug)]
pub(super) struct Etcd {
    members: Members,
    prefix: String,
    ttl: Duration,
    /// That of this leader; `None` before it needs one.
    lease: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Granted {
    #[serde(rename = "ID")]
    id: String,
}

#[derive(Debug, Deserialize)]
struct Renewed {
    result: LeaseTtl,
}

/// Absent if the lease has expired.
#[derive(Debug, Deserialize)]
struct LeaseTtl {
    #[serde(rename = "TTL")]
    ttl: Option<String>,
}

/// What a key says, as far as it matters here.
#[derive(Debug, Deserialize)]
struct Owned {
    owner: String,
}

impl Etcd {
    pub(super) fn new(source: &EtcdSource, ttl: Duration, secrets: &Secrets) -> Self {
        let members = Members::new(source, secrets);
        Self { members, prefix: source.prefix.clone(), ttl, lease: None }
    }

    async fn lease(&mut self) -> Result<String, String> {
        if let Some(lease) = &self.lease {
            return Ok(lease.clone());
        }
        let sent = json!({ "TTL": self.ttl.as_secs().to_string() });
        let granted: Granted = self.members.ask("lease/grant", &sent).await?;
        Ok(self.lease.insert(granted.id).clone())
    }
}

/// Dots and colons would be labels of their own in a name.
fn key(prefix: &str, entry: &Entry) -> String {
    let Entry { fleet, service, address, .. } = entry;
    let address = address.to_string().replace(['.', ':'], "-");
    format!("{}/{service}/{fleet}-{address}", prefix.trim_end_matches('/'))
}

fn value(entry: &Entry, ttl: Duration) -> Value {
    let mut value =
        json!({ "host": entry.address, "ttl": ttl.as_secs(), "owner": entry.to_string() });
    if let Some((_, port)) = entry.port {
        value["port"] = port.into();
    }
    value
}

/// The entry that a key stands for, if a fleet has put it there.
fn entry(prefix: &str, pair: &Pair) -> Option<Entry> {
    let decoded = |text: &str| BASE64.decode(text.as_bytes()).ok();
    let owned: Owned = serde_json::from_slice(&decoded(&pair.value)?).ok()?;
    let entry: Entry = owned.owner.parse().ok()?;
    (decoded(&pair.key)? == key(prefix, &entry).into_bytes()).then_some(entry)
}

impl Registry for Etcd {
    async fn entries(&mut self) -> Result<BTreeSet<Entry>, String> {
        let range = self.members.list().await?;
        Ok(range.kvs.iter().filter_map(|pair| entry(&self.prefix, pair)).collect())
    }

    async fn renew(&mut self, _: &BTreeSet<Entry>) -> Result<bool, String> {
        let Some(lease) = &self.lease else { return Ok(false) };
        let renewed: Renewed = self.members.ask("lease/keepalive", &json!({ "ID": lease })).await?;
        let lives = renewed.result.ttl.is_some_and(|ttl| ttl != "0");
        if !lives {
            self.lease = None;
        }
        Ok(lives)
    }

    async fn change(&mut self, change: &Change) -> Result<Result<(), String>, String> {
        let lease = if change.put.is_empty() { None } else { Some(self.lease().await?) };
        let encoded = |text: &str| BASE64.encode(text.as_bytes());
        let kept: BTreeSet<String> =
            change.put.iter().map(|(entry, _)| key(&self.prefix, entry)).collect();
        let put = change.put.iter().map(|(entry, _)| {
            let value = value(entry, self.ttl).to_string();
            let (key, value) = (encoded(&key(&self.prefix, entry)), encoded(&value));
            json!({ "requestPut": { "key": key, "value": value, "lease": lease } })
        });
        // With another port it is the same key.
        let gone = change.gone.iter().map(|entry| key(&self.prefix, entry));
        let gone = gone.filter(|key| !kept.contains(key));
        let gone = gone.map(|key| json!({ "requestDeleteRange": { "key": encoded(&key) } }));
        let all: Vec<Value> = put.chain(gone).collect();
        for some in all.chunks(AT_ONCE) {
            let _: IgnoredAny = self.members.ask("kv/txn", &json!({ "success": some })).await?;
        }
        Ok(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_names_and_say_whose_they_are() {
        let read = |text: &str| text.parse::<Entry>().unwrap();
        let (v4, v6) =
            (read("lvsmesh/shop/web/192.0.2.1/tcp/80"), read("lvsmesh/shop/ftp/2001:db8::1"));
        assert_eq!(key("/skydns/test/lab/", &v4), "/skydns/test/lab/web/shop-192-0-2-1");
        assert_eq!(key("/skydns/test/lab", &v6), "/skydns/test/lab/ftp/shop-2001-db8--1");
        let pair = |key: &str, value: &Value| Pair {
            key: BASE64.encode(key.as_bytes()),
            value: BASE64.encode(value.to_string().as_bytes()),
        };
        let said = value(&v4, Duration::from_secs(30));
        assert_eq!((said["host"].as_str(), said["port"].as_u64()), (Some("192.0.2.1"), Some(80)));
        assert_eq!(entry("/x/", &pair("/x/web/shop-192-0-2-1", &said)), Some(v4));
        assert_eq!(
            entry("/x/", &pair("/x/y/web/shop-192-0-2-1", &said)),
            None,
            "below another prefix"
        );
        assert_eq!(entry("/x/", &pair("/x/web/a", &json!({ "host": "192.0.2.1" }))), None);
    }
}

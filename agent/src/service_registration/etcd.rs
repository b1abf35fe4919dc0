//! Publishes services as etcd keys in `CoreDNS` format: `PREFIX/SERVICE/FLEET-ADDRESS` holds
//! `{"host": ADDRESS, "port": PORT}`.
//!
//! A leader attaches all keys to one etcd lease, so they expire unless it is renewed. The next leader moves them to its
//! own lease.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use data_encoding::BASE64;
use lvsmesh_core::model::EtcdSource;
use lvsmesh_core::service_registration::{Change, Entry};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::registry_client::{ChangeOutcome, Registry};
use crate::external_clients::error::ClientError;
use crate::external_clients::etcd::{EtcdClient, Pair};
use crate::external_clients::secret_files::Secrets;

/// Below etcd's default `max-txn-ops` of 128.
const MAX_OPS_PER_TXN: usize = 100;

/// Registry client for etcd.
#[derive(Debug)]
pub(super) struct Etcd {
    client: EtcdClient,
    key_prefix: String,
    lease_ttl: Duration,
    /// ID of this leader's etcd lease, granted on first use.
    lease_id: Option<String>,
}

#[derive(Debug, Deserialize)]
struct LeaseGrantResponse {
    #[serde(rename = "ID")]
    id: String,
}

#[derive(Debug, Deserialize)]
struct KeepAliveResponse {
    result: LeaseTtl,
}

/// Remaining TTL of an etcd lease. `ttl` is absent if the lease has expired.
#[derive(Debug, Deserialize)]
struct LeaseTtl {
    #[serde(rename = "TTL")]
    ttl: Option<String>,
}

/// The part of a key's value that identifies the published entry.
#[derive(Debug, Deserialize)]
struct OwnerField {
    owner: String,
}

impl Etcd {
    pub(super) fn new(source: &EtcdSource, lease_ttl: Duration, secrets: &Secrets) -> Self {
        let client = EtcdClient::new(source, secrets);
        Self { client, key_prefix: source.prefix.clone(), lease_ttl, lease_id: None }
    }

    async fn ensure_lease(&mut self) -> Result<String, ClientError> {
        if let Some(lease) = &self.lease_id {
            return Ok(lease.clone());
        }
        let body = json!({ "TTL": self.lease_ttl.as_secs().to_string() });
        let granted: LeaseGrantResponse = self.client.request("lease/grant", &body).await?;
        Ok(self.lease_id.insert(granted.id).clone())
    }
}

/// Returns an entry's key. Dots and colons in the address become dashes, so that it forms a single DNS label.
fn entry_key(prefix: &str, entry: &Entry) -> String {
    let Entry { fleet, service, address, .. } = entry;
    let address = address.to_string().replace(['.', ':'], "-");
    format!("{}/{service}/{fleet}-{address}", prefix.trim_end_matches('/'))
}

fn entry_value(entry: &Entry, ttl: Duration) -> Value {
    let mut value =
        json!({ "host": entry.address, "ttl": ttl.as_secs(), "owner": entry.to_string() });
    if let Some((_, port)) = entry.port {
        value["port"] = port.into();
    }
    value
}

/// Parses the entry stored in `pair`. Returns `None` if the key was not published by a fleet.
fn parse_entry(prefix: &str, pair: &Pair) -> Option<Entry> {
    let decode = |text: &str| BASE64.decode(text.as_bytes()).ok();
    let value: OwnerField = serde_json::from_slice(&decode(&pair.value)?).ok()?;
    let entry: Entry = value.owner.parse().ok()?;
    (decode(&pair.key)? == entry_key(prefix, &entry).into_bytes()).then_some(entry)
}

impl Registry for Etcd {
    type Error = ClientError;
    type Rejection = Infallible;

    async fn list_entries(&mut self) -> Result<BTreeSet<Entry>, ClientError> {
        let range = self.client.list().await?;
        Ok(range.kvs.iter().filter_map(|pair| parse_entry(&self.key_prefix, pair)).collect())
    }

    async fn renew(&mut self, _: &BTreeSet<Entry>) -> Result<bool, ClientError> {
        let Some(lease) = &self.lease_id else { return Ok(false) };
        let renewed: KeepAliveResponse =
            self.client.request("lease/keepalive", &json!({ "ID": lease })).await?;
        let is_alive = renewed.result.ttl.is_some_and(|ttl| ttl != "0");
        if !is_alive {
            self.lease_id = None;
        }
        Ok(is_alive)
    }

    async fn apply_change(
        &mut self,
        change: &Change,
    ) -> Result<ChangeOutcome<Infallible>, ClientError> {
        let lease = if change.put.is_empty() { None } else { Some(self.ensure_lease().await?) };
        let encode = |text: &str| BASE64.encode(text.as_bytes());
        let put_keys: BTreeSet<String> =
            change.put.iter().map(|(entry, _)| entry_key(&self.key_prefix, entry)).collect();
        let puts = change.put.iter().map(|(entry, _)| {
            let value = entry_value(entry, self.lease_ttl).to_string();
            let (key, value) = (encode(&entry_key(&self.key_prefix, entry)), encode(&value));
            json!({ "requestPut": { "key": key, "value": value, "lease": lease } })
        });
        // An entry whose port changed keeps its key, which must not be deleted.
        let deletes = change.gone.iter().map(|entry| entry_key(&self.key_prefix, entry));
        let deletes = deletes.filter(|key| !put_keys.contains(key));
        let deletes = deletes.map(|key| json!({ "requestDeleteRange": { "key": encode(&key) } }));
        let operations: Vec<Value> = puts.chain(deletes).collect();
        for batch in operations.chunks(MAX_OPS_PER_TXN) {
            let _: IgnoredAny = self.client.request("kv/txn", &json!({ "success": batch })).await?;
        }
        Ok(ChangeOutcome::Applied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_dns_labels_and_values_identify_the_entry() {
        let parse = |text: &str| text.parse::<Entry>().unwrap();
        let (v4, v6) =
            (parse("lvsmesh/shop/web/192.0.2.1/tcp/80"), parse("lvsmesh/shop/ftp/2001:db8::1"));
        assert_eq!(entry_key("/skydns/test/lab/", &v4), "/skydns/test/lab/web/shop-192-0-2-1");
        assert_eq!(entry_key("/skydns/test/lab", &v6), "/skydns/test/lab/ftp/shop-2001-db8--1");
        let pair = |key: &str, value: &Value| Pair {
            key: BASE64.encode(key.as_bytes()),
            value: BASE64.encode(value.to_string().as_bytes()),
        };
        let stored = entry_value(&v4, Duration::from_secs(30));
        assert_eq!(
            (stored["host"].as_str(), stored["port"].as_u64()),
            (Some("192.0.2.1"), Some(80))
        );
        assert_eq!(parse_entry("/x/", &pair("/x/web/shop-192-0-2-1", &stored)), Some(v4));
        assert_eq!(
            parse_entry("/x/", &pair("/x/y/web/shop-192-0-2-1", &stored)),
            None,
            "below another prefix"
        );
        assert_eq!(parse_entry("/x/", &pair("/x/web/a", &json!({ "host": "192.0.2.1" }))), None);
    }
}

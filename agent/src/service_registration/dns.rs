//! Publishes services in a DNS zone with dynamic updates (RFC 2136).
//!
//! Each service has A or AAAA records for its VIPs, and an SRV record at `_SERVICE._tcp`. TXT records at
//! `FLEET._lvsmesh` list the entries that the fleet owns. One update message changes a service's records and these
//! ownership records together. A pre-existing record is marked as foreign in the list and never deleted.
//!
//! A service that is down keeps its address unless the name has another address, because resolvers cache a missing name
//! for the zone's negative TTL.

mod signed_request;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use hickory_proto::ProtoError;
use hickory_proto::op::{Message, OpCode, Query, ResponseCode, UpdateMessage as _};
use hickory_proto::rr::rdata::{SRV, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use lvsmesh_core::model::DnsZone;
use lvsmesh_core::service_registration::{Change, Entry, Health};
use tokio::time::Instant;

use super::registry_client::{ChangeOutcome, Registry};
use crate::external_clients::secret_files::Secrets;
use signed_request::{PrimaryServer, RequestError, ServerError};

/// Interval for republishing all records, because other clients may change them without changing the ownership records.
/// Republishing is idempotent.
const REPUBLISH_INTERVAL: Duration = Duration::from_mins(5);

/// Registry client for a DNS zone.
#[derive(Debug)]
pub(super) struct Dns {
    server: PrimaryServer,
    zone: String,
    record_ttl_secs: u32,
    fleet_name: String,
    republished_at: Option<Instant>,
    /// Text of the fleet's ownership TXT records, as last read or written.
    ownership_texts: BTreeSet<String>,
    /// Services that are down. Their address records are deleted only if the name also has addresses from others.
    down_services: BTreeSet<String>,
}

/// Records of one DNS update. Deletions are applied before additions.
#[derive(Debug, Default)]
struct Update {
    delete: Vec<Record>,
    add: Vec<Record>,
}

#[derive(Debug, thiserror::Error)]
#[error("{relative}: {cause}")]
pub(super) struct InvalidName {
    relative: String,
    cause: ProtoError,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum DnsError {
    #[error(transparent)]
    InvalidName(#[from] InvalidName),
    #[error(transparent)]
    Server(#[from] ServerError),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Rejection {
    #[error(transparent)]
    InvalidName(InvalidName),
    #[error("its name is an alias (CNAME)")]
    Alias,
    #[error(
        "the DNS update failed, possibly because the TXT records that list the fleet's published services exceed the \
         server's limit for one name: in BIND, raise `max-records-per-type`"
    )]
    TooManyOwnershipRecords,
    #[error("the DNS update was refused: {0}")]
    Refused(ResponseCode),
}

impl Dns {
    pub(super) fn new(
        zone: &DnsZone,
        ttl: Duration,
        fleet_name: String,
        secrets: &Secrets,
    ) -> Self {
        Self {
            server: PrimaryServer::new(zone, secrets),
            zone: zone.zone.trim_end_matches('.').to_owned(),
            record_ttl_secs: u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX),
            fleet_name,
            republished_at: None,
            ownership_texts: BTreeSet::new(),
            down_services: BTreeSet::new(),
        }
    }

    /// Returns the FQDN of `relative` in the zone, or the zone apex if `relative` is empty.
    fn fqdn(&self, relative: &str) -> Result<Name, InvalidName> {
        let dot = if relative.is_empty() { "" } else { "." };
        // `from_ascii` takes `_web._tcp` as it is, which IDNA would not.
        let name = Name::from_ascii(format!("{relative}{dot}{}.", self.zone));
        name.map_err(|cause| InvalidName { relative: relative.to_owned(), cause })
    }

    /// Returns an entry's A or AAAA record, and its SRV record if it has a port.
    fn entry_records(&self, entry: &Entry) -> Result<Vec<Record>, InvalidName> {
        let name = self.fqdn(&entry.service)?;
        let address = match entry.address {
            IpAddr::V4(address) => RData::A(address.into()),
            IpAddr::V6(address) => RData::AAAA(address.into()),
        };
        let mut records = vec![Record::from_rdata(name.clone(), self.record_ttl_secs, address)];
        if let Some((protocol, port)) = entry.port {
            let service = self.fqdn(&format!("_{}._{}", entry.service, protocol.name()))?;
            let port = RData::SRV(SRV::new(0, 1, port, name));
            records.push(Record::from_rdata(service, self.record_ttl_secs, port));
        }
        Ok(records)
    }

    /// Returns the name of the fleet's ownership TXT records.
    fn ownership_name(&self) -> Result<Name, InvalidName> {
        self.fqdn(&format!("{}._lvsmesh", self.fleet_name))
    }

    fn ownership_record(&self, text: String) -> Result<Record, InvalidName> {
        let parts = TXT::try_new(text.as_bytes().chunks(255)).map_err(|error| InvalidName {
            relative: text.clone(),
            cause: error.to_string().into(),
        })?;
        Ok(Record::from_rdata(self.ownership_name()?, self.record_ttl_secs, RData::TXT(parts)))
    }

    /// Queries the primary server for the records with this name and type.
    async fn lookup(&self, name: Name, record_type: RecordType) -> Result<Vec<RData>, ServerError> {
        let mut message = Message::query();
        message.metadata.recursion_desired = false;
        message.add_query(Query::query(name, record_type));
        let response = self.server.request(message).await?;
        let code = response.response_code;
        if ![ResponseCode::NoError, ResponseCode::NXDomain].contains(&code) {
            return Err(self.server.error_with_server_name(RequestError::Lookup(code)));
        }
        let records = response.answers.iter().filter(|it| it.record_type() == record_type);
        Ok(records.map(|it| it.data.clone()).collect())
    }

    /// Computes the records to delete and add. Deletions come first, because entries of one service may share records.
    async fn plan_update(&self, change: &Change) -> Result<Update, DnsError> {
        let records = |entries: &mut dyn Iterator<Item = &Entry>| {
            entries
                .map(|entry| self.entry_records(entry))
                .collect::<Result<Vec<_>, _>>()
                .map(|all| all.concat())
        };
        let put_entries = || change.put.iter().map(|(entry, _)| entry);
        let desired = records(&mut put_entries())?;
        let owned = records(
            &mut put_entries()
                .chain(&change.gone)
                .filter(|it| self.ownership_texts.contains(&it.to_string())),
        )?;
        let mut update = Update::default();
        for record in records(&mut change.gone.iter())? {
            if !self.ownership_texts.contains(&preexisting_record_marker(&record)) {
                update.delete.push(record);
            } else if !desired.contains(&record) {
                update.delete.push(self.ownership_record(preexisting_record_marker(&record))?);
            }
        }
        let is_down = change.put.iter().any(|(_, health)| *health == Health::Critical);
        for record in &desired {
            let may_withdraw = is_down && record.record_type() != RecordType::SRV;
            let existing = match may_withdraw || !owned.contains(record) {
                true => self.lookup(record.name.clone(), record.record_type()).await?,
                false => Vec::new(),
            };
            let marker = preexisting_record_marker(record);
            if self.ownership_texts.contains(&marker)
                || (!owned.contains(record) && existing.contains(&record.data))
            {
                update.add.extend([record.clone(), self.ownership_record(marker)?]);
            } else if may_withdraw
                && existing.iter().any(|data| desired.iter().all(|it| it.data != *data))
            {
                update.delete.push(record.clone());
            } else {
                update.add.push(record.clone());
            }
        }
        for entry in &change.gone {
            update.delete.push(self.ownership_record(entry.to_string())?);
        }
        for entry in put_entries() {
            update.add.push(self.ownership_record(entry.to_string())?);
        }
        Ok(update)
    }

    fn build_update_message(
        &self,
        change: &Change,
        update: &Update,
    ) -> Result<Message, InvalidName> {
        let mut message = Message::query();
        message.metadata.op_code = OpCode::Update;
        message.metadata.recursion_desired = false;
        message.add_zone(Query::query(self.fqdn("")?, RecordType::SOA));
        for mut record in update.delete.iter().cloned() {
            // RFC 2136 §2.5.4.
            (record.dns_class, record.ttl) = (DNSClass::NONE, 0);
            message.add_update(record);
        }
        message.add_updates(update.add.iter().cloned());
        if let Some((entry, _)) = change.put.first() {
            // Require that no CNAME exists (RFC 2136 §2.4.3), because the server would silently ignore records added
            // next to one.
            let name = self.fqdn(&entry.service)?;
            let mut no_alias = Record::update0(name, 0, RecordType::CNAME);
            no_alias.dns_class = DNSClass::NONE;
            message.add_pre_requisite(no_alias);
        }
        Ok(message)
    }
}

/// Returns the TXT value that marks `record` as having existed before the fleet published it.
fn preexisting_record_marker(record: &Record) -> String {
    format!("foreign {} {}", record.name, record.data)
}

fn txt_text(data: &RData) -> Option<String> {
    let RData::TXT(txt) = data else { return None };
    Some(String::from_utf8_lossy(&txt.txt_data.concat()).into_owned())
}

impl Registry for Dns {
    type Error = DnsError;
    type Rejection = Rejection;

    async fn list_entries(&mut self) -> Result<BTreeSet<Entry>, DnsError> {
        let records = self.lookup(self.ownership_name()?, RecordType::TXT).await?;
        self.ownership_texts = records.iter().filter_map(txt_text).collect();
        Ok(self.ownership_texts.iter().filter_map(|text| text.parse().ok()).collect())
    }

    async fn renew(&mut self, _: &BTreeSet<Entry>) -> Result<bool, DnsError> {
        let is_fresh = self.republished_at.is_some_and(|at| at.elapsed() < REPUBLISH_INTERVAL);
        if !is_fresh {
            self.republished_at = Some(Instant::now());
        }
        Ok(is_fresh && self.down_services.is_empty())
    }

    async fn apply_change(
        &mut self,
        change: &Change,
    ) -> Result<ChangeOutcome<Rejection>, DnsError> {
        let entries = || change.put.iter().map(|(entry, _)| entry).chain(&change.gone);
        if let Some(invalid) = entries().find_map(|entry| self.entry_records(entry).err()) {
            return Ok(ChangeOutcome::Rejected(Rejection::InvalidName(invalid)));
        }
        let update = self.plan_update(change).await?;
        let response = self.server.request(self.build_update_message(change, &update)?).await?;
        if response.response_code == ResponseCode::NoError {
            for text in update.delete.iter().filter_map(|it| txt_text(&it.data)) {
                self.ownership_texts.remove(&text);
            }
            self.ownership_texts.extend(update.add.iter().filter_map(|it| txt_text(&it.data)));
            entries().for_each(|entry| _ = self.down_services.remove(&entry.service));
            let down = change.put.iter().filter(|(_, health)| *health == Health::Critical);
            self.down_services.extend(down.map(|(entry, _)| entry.service.clone()));
        }
        #[expect(clippy::wildcard_enum_match_arm, reason = "an open set, whose texts do")]
        Ok(match response.response_code {
            ResponseCode::NoError => ChangeOutcome::Applied,
            ResponseCode::YXRRSet => ChangeOutcome::Rejected(Rejection::Alias),
            ResponseCode::ServFail if self.ownership_texts.len() >= 100 => {
                ChangeOutcome::Rejected(Rejection::TooManyOwnershipRecords)
            }
            refusal => ChangeOutcome::Rejected(Rejection::Refused(refusal)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn service_change_is_sent_as_a_single_dns_update() {
        let zone = DnsZone {
            zone: "lab.test.".into(),
            server: "127.0.0.1:1".parse().unwrap(),
            key_file: None,
        };
        let secrets = Secrets::below(std::path::Path::new("/"));
        let mut dns = Dns::new(&zone, Duration::from_secs(30), "shop".into(), &secrets);
        let entry = |text: &str| text.parse::<Entry>().unwrap();
        let change = Change {
            put: vec![(entry("lvsmesh/shop/web/2001:db8::1/tcp/81"), Health::Passing)],
            gone: vec![entry("lvsmesh/shop/web/192.0.2.1")],
        };
        // Records that the fleet already owns are not looked up.
        dns.ownership_texts.insert(change.put[0].0.to_string());
        let message =
            dns.build_update_message(&change, &dns.plan_update(&change).await.unwrap()).unwrap();
        let records = message.updates().iter().chain(message.prerequisites());
        let records: Vec<String> = records.map(ToString::to_string).collect();
        insta::assert_snapshot!(records.join("\n"), @r"
        web.lab.test. 0 NONE A 192.0.2.1
        shop._lvsmesh.lab.test. 0 NONE TXT lvsmesh/shop/web/192.0.2.1
        web.lab.test. 30 IN AAAA 2001:db8::1
        _web._tcp.lab.test. 30 IN SRV 0 1 81 web.lab.test.
        shop._lvsmesh.lab.test. 30 IN TXT lvsmesh/shop/web/2001:db8::1/tcp/81
        web.lab.test. 0 NONE CNAME UPDATE
        ");
    }
}

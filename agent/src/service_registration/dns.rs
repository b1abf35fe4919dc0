//! Names in a DNS zone that takes updates (RFC 2136).
//!
//! Each service has the addresses of its VIPs under its name, and `_SERVICE._tcp` names its port. What belongs to a fleet is listed at
//! `FLEET._lvsmesh`, and is changed together with it: one message has all that concerns a service. A record that was there before is noted in the list, and
//! never deleted. A service that is down keeps its address unless the name has another: resolvers remember a missing name for the zone's negative TTL.

mod signed_request;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use hickory_proto::op::{Message, OpCode, Query, ResponseCode, UpdateMessage as _};
use hickory_proto::rr::rdata::{SRV, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use lvsmesh_core::model::DnsZone;
use lvsmesh_core::service_registration::{Change, Entry, Health};
use tokio::time::Instant;

use super::registry_client::Registry;
use crate::external_clients::secret_files::Secrets;
use signed_request::Server;

/// Others may change records of a fleet and leave its list as it is. So now and then everything is put there again, which changes nothing where nothing
/// has changed.
const REPAIR: Duration = Duration::from_secs(300);

/// A zone that is told of services.
#[derive(Debug)]
pub(super) struct Dns {
    server: Server,
    zone: String,
    ttl: u32,
    fleet: String,
    /// When everything was last put there again.
    repaired: Option<Instant>,
    /// The fleet's list, as it was last read or changed.
    notes: BTreeSet<String>,
    /// Services that are down. Whether they keep their addresses depends on records of others.
    down: BTreeSet<String>,
}

/// What an update deletes, and then adds.
#[derive(Debug, Default)]
struct Update {
    delete: Vec<Record>,
    add: Vec<Record>,
}

impl Dns {
    pub(super) fn new(zone: &DnsZone, ttl: Duration, fleet: String, secrets: &Secrets) -> Self {
        Self {
            server: Server::new(zone, secrets),
            zone: zone.zone.trim_end_matches('.').to_owned(),
            ttl: u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX),
            fleet,
            repaired: None,
            notes: BTreeSet::new(),
            down: BTreeSet::new(),
        }
    }

    /// A name below the zone's; the zone's own without any.
    fn name(&self, below: &str) -> Result<Name, String> {
        let dot = if below.is_empty() { "" } else { "." };
        // `from_ascii` takes `_web._tcp` as it is, which IDNA would not.
        let name = Name::from_ascii(format!("{below}{dot}{}.", self.zone));
        name.map_err(|error| format!("{below}: {error}"))
    }

    /// What others find of an entry, and the fleet's note of it.
    fn records(&self, entry: &Entry) -> Result<Vec<Record>, String> {
        let name = self.name(&entry.service)?;
        let address = match entry.address {
            IpAddr::V4(address) => RData::A(address.into()),
            IpAddr::V6(address) => RData::AAAA(address.into()),
        };
        let mut records = vec![Record::from_rdata(name.clone(), self.ttl, address)];
        if let Some((protocol, port)) = entry.port {
            let service = self.name(&format!("_{}._{}", entry.service, protocol.name()))?;
            let port = RData::SRV(SRV::new(0, 1, port, name));
            records.push(Record::from_rdata(service, self.ttl, port));
        }
        Ok(records)
    }

    /// Where the fleet's notes are.
    fn list(&self) -> Result<Name, String> {
        self.name(&format!("{}._lvsmesh", self.fleet))
    }

    fn note(&self, text: String) -> Result<Record, String> {
        let parts = text.as_bytes().chunks(255).collect();
        Ok(Record::from_rdata(self.list()?, self.ttl, RData::TXT(TXT::from_bytes(parts))))
    }

    /// The records of that name and type.
    async fn lookup(&self, name: Name, kind: RecordType) -> Result<Vec<RData>, String> {
        let mut message = Message::query();
        message.metadata.recursion_desired = false;
        message.add_query(Query::query(name, kind));
        let answer = self.server.ask(message).await?;
        let code = answer.response_code;
        if ![ResponseCode::NoError, ResponseCode::NXDomain].contains(&code) {
            return Err(self
                .server
                .failed(&format!("cannot look up the existing records: {code}")));
        }
        Ok(answer
            .answers
            .iter()
            .filter(|it| it.record_type() == kind)
            .map(|it| it.data.clone())
            .collect())
    }

    /// What goes is deleted first: entries of a service may share records.
    async fn update(&self, change: &Change) -> Result<Update, String> {
        let records = |entries: &mut dyn Iterator<Item = &Entry>| {
            entries
                .map(|entry| self.records(entry))
                .collect::<Result<Vec<_>, _>>()
                .map(|all| all.concat())
        };
        let put = || change.put.iter().map(|(entry, _)| entry);
        let wanted = records(&mut put())?;
        let own = records(
            &mut put().chain(&change.gone).filter(|it| self.notes.contains(&it.to_string())),
        )?;
        let mut update = Update::default();
        for record in records(&mut change.gone.iter())? {
            if !self.notes.contains(&foreign(&record)) {
                update.delete.push(record);
            } else if !wanted.contains(&record) {
                update.delete.push(self.note(foreign(&record))?);
            }
        }
        let down = change.put.iter().any(|(_, health)| *health == Health::Critical);
        for record in &wanted {
            let may_go = down && record.record_type() != RecordType::SRV;
            let there = match may_go || !own.contains(record) {
                true => self.lookup(record.name.clone(), record.record_type()).await?,
                false => Vec::new(),
            };
            if self.notes.contains(&foreign(record))
                || (!own.contains(record) && there.contains(&record.data))
            {
                update.add.extend([record.clone(), self.note(foreign(record))?]);
            } else if may_go && there.iter().any(|data| wanted.iter().all(|it| it.data != *data)) {
                update.delete.push(record.clone());
            } else {
                update.add.push(record.clone());
            }
        }
        for (entries, records) in [
            (change.gone.iter().collect::<Vec<_>>(), &mut update.delete),
            (put().collect(), &mut update.add),
        ] {
            for entry in entries {
                records.push(self.note(entry.to_string())?);
            }
        }
        Ok(update)
    }

    fn message(&self, change: &Change, update: &Update) -> Result<Message, String> {
        let mut message = Message::query();
        message.metadata.op_code = OpCode::Update;
        message.metadata.recursion_desired = false;
        message.add_zone(Query::query(self.name("")?, RecordType::SOA));
        for mut record in update.delete.iter().cloned() {
            // RFC 2136 §2.5.4.
            (record.dns_class, record.ttl) = (DNSClass::NONE, 0);
            message.add_update(record);
        }
        message.add_updates(update.add.iter().cloned());
        if let Some((entry, _)) = change.put.first() {
            // RFC 2136 §2.4.3. Beside an alias other records would be dropped without a word.
            let name = self.name(&entry.service)?;
            let mut no_alias = Record::update0(name, 0, RecordType::CNAME);
            no_alias.dns_class = DNSClass::NONE;
            message.add_pre_requisite(no_alias);
        }
        Ok(message)
    }
}

/// The note for a record that was in the zone before the fleet published it.
fn foreign(record: &Record) -> String {
    format!("foreign {} {}", record.name, record.data)
}

fn text(data: &RData) -> Option<String> {
    let RData::TXT(note) = data else { return None };
    Some(String::from_utf8_lossy(&note.txt_data.concat()).into_owned())
}

impl Registry for Dns {
    async fn entries(&mut self) -> Result<BTreeSet<Entry>, String> {
        self.notes =
            self.lookup(self.list()?, RecordType::TXT).await?.iter().filter_map(text).collect();
        Ok(self.notes.iter().filter_map(|note| note.parse().ok()).collect())
    }

    async fn renew(&mut self, _: &BTreeSet<Entry>) -> Result<bool, String> {
        let fresh = self.repaired.is_some_and(|at| at.elapsed() < REPAIR);
        if !fresh {
            self.repaired = Some(Instant::now());
        }
        Ok(fresh && self.down.is_empty())
    }

    async fn change(&mut self, change: &Change) -> Result<Result<(), String>, String> {
        let entries = || change.put.iter().map(|(entry, _)| entry).chain(&change.gone);
        if let Some(invalid) = entries().find_map(|entry| self.records(entry).err()) {
            return Ok(Err(invalid));
        }
        let update = self.update(change).await?;
        let answer = self.server.ask(self.message(change, &update)?).await?;
        if answer.response_code == ResponseCode::NoError {
            update
                .delete
                .iter()
                .filter_map(|it| text(&it.data))
                .for_each(|note| _ = self.notes.remove(&note));
            self.notes.extend(update.add.iter().filter_map(|it| text(&it.data)));
            entries().for_each(|entry| _ = self.down.remove(&entry.service));
            let down = change.put.iter().filter(|(_, health)| *health == Health::Critical);
            self.down.extend(down.map(|(entry, _)| entry.service.clone()));
        }
        #[expect(clippy::wildcard_enum_match_arm, reason = "an open set, whose texts do")]
        Ok(match answer.response_code {
            ResponseCode::NoError => Ok(()),
            ResponseCode::YXRRSet => Err("its name is an alias (CNAME)".to_owned()),
            ResponseCode::ServFail if self.notes.len() >= 100 => Err("the DNS update failed, possibly because the TXT records that list the fleet's published services exceed the server's limit for one name: in BIND, raise `max-records-per-type`".to_owned()),
            refusal => Err(format!("the DNS update was refused: {refusal}")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_service_is_changed_in_one_message() {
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
        // What is noted as the fleet's is not looked up.
        dns.notes.insert(change.put[0].0.to_string());
        let message = dns.message(&change, &dns.update(&change).await.unwrap()).unwrap();
        let shown = message.updates().iter().chain(message.prerequisites());
        let shown: Vec<String> = shown.map(ToString::to_string).collect();
        insta::assert_snapshot!(shown.join("\n"), @r"
        web.lab.test. 0 NONE A 192.0.2.1
        shop._lvsmesh.lab.test. 0 NONE TXT lvsmesh/shop/web/192.0.2.1
        web.lab.test. 30 IN AAAA 2001:db8::1
        _web._tcp.lab.test. 30 IN SRV 0 1 81 web.lab.test.
        shop._lvsmesh.lab.test. 30 IN TXT lvsmesh/shop/web/2001:db8::1/tcp/81
        web.lab.test. 0 NONE CNAME UPDATE
        ");
    }
}

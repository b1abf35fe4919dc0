//! A standby's end of a holder's stream.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::OptionFuture;
use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use lvsmesh_core::connection_copy::{
    Capacity, Intake, Legacy, Record, decode_records, is_marker_address,
};
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_target::HANDOVER_TIME;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_proto::internal::v1::connection_batch::Step;
use lvsmesh_proto::internal::v1::{ConnectionBatch, ConnectionReceipt};
use nix::sys::sysinfo::sysinfo;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Duration, sleep};
use tonic::Streaming;

use super::standby_state::Shortfall;
use super::table_reader::{BUDGET, TableReader};
use super::{ConnectionCopy, CopiedTable, CopyRoles};
use crate::node::connection_scan::Coverage;

/// The number of entries that test the way into the kernel. A listing may skip some.
const TEST_MARKERS: usize = 4;

static LAST_STREAM_ID: AtomicU64 = AtomicU64::new(0);

/// Puts the connections of `groups` from a holder's `batches` into this kernel, and returns the receipts. `name` is
/// this director's. The caller has checked that the sender is a director.
pub(crate) fn receive(
    copy: ConnectionCopy,
    name: String,
    groups: BTreeSet<String>,
    batches: Streaming<ConnectionBatch>,
) -> impl Stream<Item = ConnectionReceipt> + Send {
    let receiver = Receiver::new(copy, name, groups, batches);
    let acceptance = receiver.check_roles().map(|()| ConnectionReceipt::default());
    let receiver = acceptance.is_ok().then_some(receiver);
    let receipts = stream::unfold(receiver, async |receiver| {
        let mut receiver = receiver?;
        let result = receiver.next_receipt().await.transpose()?;
        let receiver = result.is_ok().then_some(receiver);
        Some((result, receiver))
    });
    stream::iter([acceptance]).chain(receipts).map(|result| {
        result.unwrap_or_else(|shortfall| ConnectionReceipt {
            refusal: Some(shortfall.into()),
            ..ConnectionReceipt::default()
        })
    })
}

/// The entries of this kernel, or why they cannot be read.
type Listing = Result<Vec<Record>, Shortfall>;

struct Receiver {
    id: u64,
    copy: ConnectionCopy,
    name: String,
    groups: BTreeSet<String>,
    batches: Streaming<ConnectionBatch>,
    roles: watch::Receiver<CopyRoles>,
    table: watch::Receiver<CopiedTable>,
    ended_streams: watch::Receiver<(BTreeSet<String>, Mono)>,
    intake: Intake,
    capacity: Capacity,
    /// The reading of this kernel's table with which a copy begins, and the sequence number of that step. It is a task
    /// of its own, because it must make progress while a batch waits for the injector.
    listing: JoinSet<(u64, Listing)>,
    opened_at: Mono,
    last_record_at: Mono,
    /// Whether this director was handing the groups over when the copy began. Its newest entries may then still be on
    /// their way to the holder.
    was_handing_over: bool,
    /// The [`Self::exception`] that the holder was last told.
    reported_exception: Option<String>,
}

impl Receiver {
    fn new(
        copy: ConnectionCopy,
        name: String,
        groups: BTreeSet<String>,
        batches: Streaming<ConnectionBatch>,
    ) -> Self {
        let own_addresses = copy.roles.borrow().own_addresses.clone();
        Self {
            id: LAST_STREAM_ID.fetch_add(1, Ordering::Relaxed),
            roles: copy.roles.subscribe(),
            table: copy.table.subscribe(),
            ended_streams: copy.ended_stream.subscribe(),
            intake: Intake::new(groups.clone(), own_addresses),
            capacity: Capacity::of_machine(sysinfo().map_or(1 << 30, |it| it.ram_total())),
            listing: JoinSet::new(),
            opened_at: raw_now(),
            last_record_at: Mono::default(),
            was_handing_over: false,
            reported_exception: None,
            copy,
            name,
            groups,
            batches,
        }
    }

    /// Fails if this director must not take the records. As the holder, it takes its predecessor's only at first:
    /// otherwise the loser of a healed split would overwrite its connections.
    fn check_roles(&self) -> Result<(), Shortfall> {
        if let Some(obstacle) = &self.roles.borrow().receiving_obstacle {
            return Err(Shortfall::of_obstacle(&self.name, obstacle));
        }
        let (held_since, now) = (self.copy.held_since.borrow(), raw_now());
        let mut takeovers = self.groups.iter().filter_map(|group| held_since.get(group));
        match takeovers.any(|at| now.since(*at) > HANDOVER_TIME) {
            true => Err(Shortfall::Absent(format!("{} holds the VIPs too", self.name))),
            false => Ok(()),
        }
    }

    fn forwards_groups(&self) -> bool {
        let roles = self.roles.borrow();
        !roles.held.is_disjoint(&self.groups) || !roles.released.is_disjoint(&self.groups)
    }

    /// Works until there is something to tell the holder. Returns `None` when its stream has ended.
    async fn next_receipt(&mut self) -> Result<Option<ConnectionReceipt>, Shortfall> {
        loop {
            let due_in = self.intake.next_due().map(|at| sleep(at.remaining(raw_now())));
            let mut has_gap = false;
            tokio::select! {
                batch = self.batches.message() => {
                    let Ok(Some(batch)) = batch else { return Ok(None) };
                    if let Some(receipt) = self.handle(batch).await? {
                        return Ok(Some(receipt));
                    }
                }
                Some(Ok((sequence, listing))) = self.listing.join_next() => {
                    self.intake.begin_copy(&self.table.borrow(), listing?);
                    return Ok(Some(ConnectionReceipt { sequence, ..ConnectionReceipt::default() }));
                }
                Some(()) = OptionFuture::from(due_in) => {
                    let templates = self.intake.take_due(raw_now());
                    self.inject(&templates).await?;
                }
                Ok(()) = self.roles.changed() => self.check_roles()?,
                Ok(()) = self.table.changed() => {
                    // The holder learns a new exception at the end of the next copy.
                    let exception = self.exception();
                    has_gap = self.reported_exception.take_if(|it| *it != exception).is_some();
                    has_gap |= self.intake.has_missed_records(&self.table.borrow());
                }
                Ok(()) = self.ended_streams.changed() => {
                    // Another director's records may have overwritten this holder's.
                    let (groups, last_record_at) = &*self.ended_streams.borrow();
                    has_gap = *last_record_at > self.opened_at && !groups.is_disjoint(&self.groups);
                }
            }
            if has_gap {
                self.forget_legacy();
                return Ok(Some(ConnectionReceipt { has_gap, ..ConnectionReceipt::default() }));
            }
        }
    }

    async fn handle(
        &mut self,
        batch: ConnectionBatch,
    ) -> Result<Option<ConnectionReceipt>, Shortfall> {
        self.check_roles()?;
        let now = raw_now();
        if !batch.records.is_empty() {
            self.last_record_at = now;
            let records = self.translate(now, &batch.records)?;
            self.check_capacity(records.len()).await?;
            self.inject(&records).await?;
        }
        let mut receipt =
            ConnectionReceipt { sequence: batch.sequence, ..ConnectionReceipt::default() };
        let after = |ms: u64| now.after(Duration::from_millis(ms));
        match batch.step() {
            Step::Unspecified => return Ok(None),
            Step::BeginCopy => {
                self.was_handing_over = self.forwards_groups();
                let listing = list_entries(self.copy.clone(), self.name.clone(), self.id);
                self.listing.spawn(listing.map(move |it| (batch.sequence, it)));
                return Ok(None);
            }
            Step::EndCopy => {
                let leftovers = self.intake.end_copy();
                // A holder that took over without a copy may lack idle connections that this director still has.
                if batch.uncertain_ms == 0 && !self.was_handing_over && !self.forwards_groups() {
                    self.inject(&leftovers).await?;
                }
                self.confirm().await?;
                self.record_legacy(after(batch.uncertain_ms));
                receipt.exception = self.exception();
                self.reported_exception = Some(receipt.exception.clone());
            }
            Step::AbandonCopy => {
                self.intake.end_copy();
                self.forget_legacy();
            }
            Step::HandOver => {
                self.confirm().await?;
                let planned_move = Some((now, after(batch.midstream_ms)));
                self.update_legacies(|group, legacy| {
                    if batch.groups.contains(group) {
                        legacy.planned_move = planned_move;
                    }
                });
            }
        }
        Ok(Some(receipt))
    }

    fn translate(&mut self, now: Mono, encoded: &[u8]) -> Result<Vec<Record>, Shortfall> {
        let (table, mut records) = (self.table.borrow(), Vec::new());
        for record in decode_records(encoded) {
            let record = record.map_err(|error| failure(&self.name, &error.to_string()))?;
            self.intake.accept(now, &table, record, &mut records);
        }
        Ok(records)
    }

    async fn check_capacity(&mut self, records: usize) -> Result<(), Shortfall> {
        if !self.capacity.needs_count(records) {
            return Ok(());
        }
        let listing = async { Ipvs::open().await?.list().await }.await;
        let listing = listing.map_err(|error| failure(&self.name, &chain(&error)))?;
        let counters =
            listing.counters.values().flat_map(|it| [it.active, it.inactive, it.persistent]);
        let entries = counters.map(u64::from).sum();
        self.capacity.set_count(entries).map_err(|reason| failure(&self.name, &reason))
    }

    async fn inject(&mut self, records: &[Record]) -> Result<(), Shortfall> {
        let result = self.copy.injector.lock().await.inject(records).await;
        result.map_err(|error| injection_failure(&self.name, &error))
    }

    async fn confirm(&mut self) -> Result<(), Shortfall> {
        let result = self.copy.injector.lock().await.confirm().await;
        result.map_err(|error| injection_failure(&self.name, &error))
    }

    /// Describes what this director does not get although it is complete.
    fn exception(&self) -> String {
        let own_addresses = self.roles.borrow().own_addresses.clone();
        match self.table.borrow().has_nat_to(&self.groups, &own_addresses) {
            true => "the NAT connections to itself are left out, because it would translate its own replies".to_owned(),
            false => String::new(),
        }
    }

    fn record_legacy(&self, uncertain_until: Mono) {
        self.copy.legacies.send_modify(|all| {
            for group in &self.groups {
                let own = all.get(group).filter(|(id, _)| *id == self.id);
                let legacy = Legacy { uncertain_until, ..own.map_or_default(|(_, it)| *it) };
                all.insert(group.clone(), (self.id, legacy));
            }
        });
    }

    fn update_legacies(&self, mut change: impl FnMut(&String, &mut Legacy)) {
        self.copy.legacies.send_modify(|all| {
            let own = all.iter_mut().filter(|(_, (id, _))| *id == self.id);
            own.for_each(|(group, (_, legacy))| change(group, legacy));
        });
    }

    fn forget_legacy(&self) {
        self.copy.legacies.send_modify(|all| all.retain(|_, (id, _)| *id != self.id));
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.update_legacies(|_, legacy| legacy.ended_at = Some(raw_now()));
        if self.last_record_at >= self.opened_at {
            self.copy.ended_stream.send_replace((self.groups.clone(), self.last_record_at));
        }
    }
}

/// Reads this kernel's entries. Some markers among them show that injected records arrive.
async fn list_entries(copy: ConnectionCopy, name: String, stream_id: u64) -> Listing {
    let [.., high, low] = stream_id.to_be_bytes();
    let port = u16::from_be_bytes([high, low]).max(1);
    let markers: Vec<Record> = Record::markers(0, 0, port).take(TEST_MARKERS).collect();
    let inject_markers = async |markers: &[Record]| copy.injector.lock().await.store(markers).await;
    let mut lasting = markers.clone();
    lasting.iter_mut().for_each(|it| it.prolong(BUDGET.time * 2));
    inject_markers(&lasting).await.map_err(|error| injection_failure(&name, &error))?;

    let (mut reader, mut entries) = (TableReader::start(&copy).await, Vec::new());
    while let Some(rows) = reader.next().await {
        entries.extend(rows);
    }
    let coverage = reader.finish().await.map_err(|reason| failure(&name, &reason))?;
    inject_markers(&markers).await.map_err(|error| injection_failure(&name, &error))?;
    let has_marker = entries.iter().any(|it| is_marker_address(it.virtual_address().ip()));
    if coverage == Coverage::Complete && !has_marker {
        return Err(failure(
            &name,
            "the records do not reach the kernel; its firewall must accept UDP on `lo`",
        ));
    }
    Ok(entries)
}

fn injection_failure(name: &str, error: &io::Error) -> Shortfall {
    failure(name, &format!("the records do not reach the kernel: {error}"))
}

fn failure(name: &str, reason: &str) -> Shortfall {
    Shortfall::Failed(format!("on {name}, {reason}"))
}

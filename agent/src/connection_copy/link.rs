//! A holder's stream to one standby: the kernel's records, and from time to time a copy of the table.
//!
//! It has a TCP connection of its own, so that a flood of records delays no other call.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lvsmesh_core::connection_copy::{Pace, PassResult, Record, TableCopy, decode_records};
use lvsmesh_core::kernel_target::copy_roles::Standby;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::time::millis;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::connection_batch::Step;
use lvsmesh_proto::internal::v1::connection_refusal::Kind;
use lvsmesh_proto::internal::v1::peer_client::PeerClient;
use lvsmesh_proto::internal::v1::{ConnectionBatch, ConnectionReceipt, ConnectionRefusal};
use tokio::sync::{Notify, broadcast, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::ConnectionCopy;
use super::kernel_stream::{Chunk, KernelStream};
use super::standby_state::{Shortfall, StandbyState};
use super::table_reader::{BUDGET, TableReader};
use crate::node::connection_scan::Coverage;
use crate::transport::authenticator::PeerChannel;
use crate::transport::channels::{Channels, one_line};

/// The link waits while so many batches are queued. The kernel's records then queue in the [`KernelStream`].
const MAX_QUEUED_BATCHES: usize = 4;
/// Records that have waited this long are dropped, which is a gap.
const MAX_DELAY: Duration = Duration::from_secs(3);
/// The time in which a standby must accept a stream or a batch, or confirm a step that needs no reading of its table.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// A standby counts as incomplete after so many copies in a row that have had a gap.
const MAX_SPOILED_COPIES: u32 = 3;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(2);

/// What all links of a holder share.
#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) copy: ConnectionCopy,
    pub(super) channels: Channels,
    pub(super) id: NodeId,
    pub(super) name: String,
    pub(super) stream: KernelStream,
}

/// One call of `CopyConnections`.
#[derive(Debug)]
pub(super) struct Link {
    endpoint: Arc<Endpoint>,
    standby: Standby,
    batches: mpsc::Sender<ConnectionBatch>,
    /// The last flush whose records are in `batches`.
    relayed: watch::Sender<u32>,
    last_sequence: AtomicU64,
    /// The standby's answers to the steps. Only one step of each kind is open at a time, so the queue never fills.
    receipts: broadcast::Sender<ConnectionReceipt>,
    /// Counts the times that the standby may have missed records.
    gaps: watch::Sender<u64>,
    /// Asks for a copy of the table now.
    wants_copy: Notify,
    /// Counts the copies that have ended.
    copies: watch::Sender<u64>,
    table_copy: Mutex<Option<TableCopy>>,
    pace: watch::Sender<Pace>,
}

/// Keeps a link to `standby`, and its state up to date. Never returns.
pub(super) async fn maintain(endpoint: Arc<Endpoint>, standby: Standby) {
    let mut client = endpoint.channels.unshared_client(&standby.member);
    let (mut pace, mut last_logged) = (Pace::default(), None);
    loop {
        let shortfall = match Link::open(&endpoint, &standby, &mut client, pace).await {
            Err(shortfall) => shortfall,
            Ok((link, receipts)) => {
                let shortfall = link.run(receipts).await;
                pace = *link.pace.borrow();
                shortfall
            }
        };
        let has_failed = matches!(shortfall, Shortfall::Failed(_));
        // A successor ends the stream of its predecessor.
        let is_holder = !endpoint.copy.roles.borrow().held.is_disjoint(&standby.groups);
        if is_holder && last_logged.replace(shortfall.clone()).as_ref() != Some(&shortfall) {
            let (standby, reason) = (&standby.member.name, shortfall.reason());
            tracing::info!(standby, reason, "the standby does not get the connections");
        }
        endpoint.update(standby.member.id, |state| {
            state.link = None;
            state.set_shortfall(shortfall);
        });
        sleep(if has_failed { PAUSE_AFTER_FAILURE.max(pace.pause()) } else { RETRY_INTERVAL })
            .await;
    }
}

impl Endpoint {
    fn update(&self, standby: NodeId, change: impl FnOnce(&mut StandbyState)) {
        self.copy.standbys.send_modify(|all| all.get_mut(&standby).map_or((), change));
    }
}

impl Link {
    async fn open(
        endpoint: &Arc<Endpoint>,
        standby: &Standby,
        client: &mut PeerClient<PeerChannel>,
        pace: Pace,
    ) -> Result<(Arc<Self>, Streaming<ConnectionReceipt>), Shortfall> {
        let (batches, outgoing) = mpsc::channel(MAX_QUEUED_BATCHES);
        let groups = standby.groups.iter().cloned().collect();
        let first = ConnectionBatch { from: endpoint.id.0, groups, ..ConnectionBatch::default() };
        let _receiver_exists = batches.send(first).await;
        let name = &standby.member.name;
        let call = async {
            let response = client.copy_connections(ReceiverStream::new(outgoing)).await;
            let mut receipts =
                response.map_err(|status| absent(name, &one_line(&status)))?.into_inner();
            next_receipt(name, &mut receipts).await?;
            Ok::<_, Shortfall>(receipts)
        };
        let receipts =
            timeout(ANSWER_TIMEOUT, call).await.map_err(|_| absent(name, "timed out"))??;
        let link = Self {
            endpoint: Arc::clone(endpoint),
            standby: standby.clone(),
            batches,
            relayed: watch::Sender::default(),
            last_sequence: AtomicU64::new(0),
            receipts: broadcast::Sender::new(16),
            gaps: watch::Sender::default(),
            wants_copy: Notify::new(),
            copies: watch::Sender::default(),
            table_copy: Mutex::new(None),
            pace: watch::Sender::new(pace),
        };
        Ok((Arc::new(link), receipts))
    }

    /// Returns why the link has ended.
    async fn run(self: &Arc<Self>, receipts: Streaming<ConnectionReceipt>) -> Shortfall {
        let chunks = self.endpoint.stream.subscribe();
        self.update(|state| {
            state.link = Some(Arc::clone(self));
            state.set_copying();
        });
        let Err(shortfall) = tokio::select! {
            // A refusal explains the failure of the other two.
            biased;
            result = self.read_receipts(receipts) => result,
            result = self.relay(chunks) => result,
            result = self.copy_repeatedly() => result,
        };
        shortfall
    }

    fn update(&self, change: impl FnOnce(&mut StandbyState)) {
        self.endpoint.update(self.standby.member.id, change);
    }

    fn lock_table_copy(&self) -> MutexGuard<'_, Option<TableCopy>> {
        self.table_copy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note_gap(&self) {
        self.update(StandbyState::set_copying);
        self.gaps.send_modify(|count| *count += 1);
    }

    async fn read_receipts(
        &self,
        mut receipts: Streaming<ConnectionReceipt>,
    ) -> Result<Infallible, Shortfall> {
        loop {
            let receipt = next_receipt(&self.standby.member.name, &mut receipts).await?;
            if receipt.has_gap {
                self.note_gap();
            }
            let _is_awaited = self.receipts.send(receipt);
        }
    }

    async fn relay(
        &self,
        mut chunks: broadcast::Receiver<Arc<Chunk>>,
    ) -> Result<Infallible, Shortfall> {
        loop {
            let Ok(chunk) = chunks.recv().await else {
                self.note_gap();
                continue;
            };
            if chunk.follows_gap {
                self.note_gap();
            }
            if chunk.received_at.elapsed() > MAX_DELAY {
                self.note_gap();
            } else {
                let pace = *self.pace.borrow();
                self.send_records(
                    decode_records(&chunk.records).flatten(),
                    |record, table_copy| {
                        if let Some(table_copy) = table_copy {
                            table_copy.note_streamed(record);
                        }
                        pace.prolong_streamed(record);
                        true
                    },
                )
                .await?;
            }
            self.relayed.send_replace(chunk.flushed);
        }
    }

    /// Sends the records of this link's groups that `prepare` accepts. That is decided when their place in the queue is
    /// certain, so that a row cannot overtake a newer record.
    async fn send_records(
        &self,
        records: impl IntoIterator<Item = Record>,
        mut prepare: impl FnMut(&mut Record, Option<&mut TableCopy>) -> bool,
    ) -> Result<(), Shortfall> {
        let place = self.reserve().await?;
        let (table, mut table_copy) = (self.endpoint.copy.table.borrow(), self.lock_table_copy());
        let mut batch = ConnectionBatch::default();
        for mut record in records {
            if table.service_of(&record, &self.standby.groups).is_some()
                && prepare(&mut record, table_copy.as_mut())
            {
                record.encode(&mut batch.records);
            }
        }
        if !batch.records.is_empty() {
            place.send(batch);
        }
        Ok(())
    }

    async fn reserve(&self) -> Result<mpsc::Permit<'_, ConnectionBatch>, Shortfall> {
        match timeout(ANSWER_TIMEOUT, self.batches.reserve()).await {
            Ok(Ok(place)) => Ok(place),
            Ok(Err(_)) => Err(absent(&self.standby.member.name, "the stream was closed")),
            Err(_) => Err(self.too_slow()),
        }
    }

    fn too_slow(&self) -> Shortfall {
        Shortfall::Failed(format!(
            "the records do not reach {} as fast as they arise; check its load and the link to it",
            self.standby.member.name
        ))
    }

    /// Sends a step, and waits until the standby's kernel has everything before it.
    async fn confirm(
        &self,
        step: Step,
        groups: &BTreeSet<String>,
    ) -> Result<ConnectionReceipt, Shortfall> {
        let mut receipts = self.receipts.subscribe();
        let sequence = self.last_sequence.fetch_add(1, Ordering::Relaxed) + 1;
        let (takeovers, now) = (self.endpoint.copy.takeovers.borrow().clone(), raw_now());
        self.reserve().await?.send(ConnectionBatch {
            step: step.into(),
            sequence,
            groups: groups.iter().cloned().collect(),
            uncertain_ms: millis(takeovers.uncertain_until().remaining(now)),
            midstream_ms: millis(takeovers.midstream_until().remaining(now)),
            ..ConnectionBatch::default()
        });
        let receipt = async {
            loop {
                match receipts.recv().await {
                    Ok(receipt) if receipt.sequence == sequence => return receipt,
                    Ok(_) | Err(_) => {}
                }
            }
        };
        let reading_time = if step == Step::BeginCopy { BUDGET.time * 2 } else { Duration::ZERO };
        timeout(ANSWER_TIMEOUT + reading_time, receipt).await.map_err(|_| self.too_slow())
    }

    /// Waits until every record that the kernel has made so far is in the queue.
    async fn flush(&self) -> Result<(), Shortfall> {
        let Endpoint { stream, copy, name, .. } = &*self.endpoint;
        let round = stream.flush().await.map_err(|error| {
            // The daemon stays silent for good if the address from which it sends has been removed.
            copy.master_restarts.send_modify(|count| *count = count.wrapping_add(1));
            Shortfall::Failed(format!(
                "on {name}, the kernel's records do not reach the agent ({error}); its firewall must accept UDP on `lo`"
            ))
        })?;
        let mut relayed = self.relayed.subscribe();
        let arrival = timeout(ANSWER_TIMEOUT, relayed.wait_for(|it| *it >= round));
        arrival.await.map(drop).map_err(|_| self.too_slow())
    }

    async fn copy_repeatedly(&self) -> Result<Infallible, Shortfall> {
        let (mut gaps, mut spoiled_copies) = (self.gaps.subscribe(), 0);
        loop {
            // The table of a former holder is out of date.
            let is_holder = |it: &super::CopyRoles| !it.held.is_disjoint(&self.standby.groups);
            let _sender_is_in_copy =
                self.endpoint.copy.roles.subscribe().wait_for(is_holder).await.is_ok();

            gaps.mark_unchanged();
            let started_at = Instant::now();
            let result = self.copy_table().await;
            *self.lock_table_copy() = None;
            let pace = Pace { last_copy: started_at.elapsed() };
            self.pace.send_replace(pace);
            let has_gap = gaps.has_changed().unwrap_or(true);
            let is_complete = result? && !has_gap;
            spoiled_copies = if has_gap { spoiled_copies + 1 } else { 0 };
            let step = if is_complete { Step::EndCopy } else { Step::AbandonCopy };
            let receipt = self.confirm(step, &self.standby.groups).await?;
            self.update(|state| match (is_complete, has_gap) {
                (true, _) if gaps.has_changed().unwrap_or(true) => {}
                (true, _) => state.set_complete(receipt.exception),
                (false, true) if spoiled_copies < MAX_SPOILED_COPIES => {}
                (false, true) => state.set_shortfall(self.too_slow()),
                (false, false) => state.set_shortfall(self.too_large()),
            });
            self.copies.send_modify(|count| *count += 1);

            let ended_at = Instant::now();
            tokio::select! {
                _ = gaps.changed() => sleep_until(ended_at + pace.pause()).await,
                () = self.wants_copy.notified() => {}
                () = sleep(pace.period()) => {}
            }
        }
    }

    fn too_large(&self) -> Shortfall {
        Shortfall::Failed(format!(
            "the connection table of {} is too large to read, so only connections with recent packets are copied; \
             shorten `fleet.ipvs.timeouts`, or set `one_packet` for DNS",
            self.endpoint.name
        ))
    }

    /// Sends the rows of the table. Returns whether those were all.
    async fn copy_table(&self) -> Result<bool, Shortfall> {
        self.confirm(Step::BeginCopy, &self.standby.groups).await?;
        *self.lock_table_copy() = Some(TableCopy::default());
        let pace = *self.pace.borrow();
        loop {
            let mut reader = TableReader::start(&self.endpoint.copy).await;
            while let Some(rows) = reader.next().await {
                self.send_records(rows, |row, table_copy| {
                    pace.prolong_row(row);
                    table_copy.is_some_and(|it| it.should_send(row))
                })
                .await?;
            }
            if reader.finish().await.map_err(Shortfall::Failed)? == Coverage::Partial {
                return Ok(false);
            }
            self.flush().await?;
            match self.lock_table_copy().as_mut().map(TableCopy::finish_pass) {
                Some(PassResult::Repeat) => {}
                Some(PassResult::Complete) => return Ok(true),
                Some(PassResult::Failed) | None => return Ok(false),
            }
        }
    }

    /// Copies the table again, if that took at most `limit` the last time.
    pub(super) async fn refresh(&self, limit: Duration) {
        if self.pace.borrow().last_copy <= limit {
            let mut copies = self.copies.subscribe();
            self.wants_copy.notify_waiters();
            let _sender_is_in_self = copies.changed().await;
        }
    }

    /// Waits until the standby has every record so far. It is told that it is about to take over `groups`.
    pub(super) async fn hand_over(&self, groups: &BTreeSet<String>) -> Result<(), Shortfall> {
        self.flush().await?;
        self.confirm(Step::HandOver, groups).await.map(drop)
    }

    pub(super) const fn groups(&self) -> &BTreeSet<String> {
        &self.standby.groups
    }
}

async fn next_receipt(
    name: &str,
    receipts: &mut Streaming<ConnectionReceipt>,
) -> Result<ConnectionReceipt, Shortfall> {
    match receipts.message().await {
        Ok(Some(ConnectionReceipt { refusal: Some(refusal), .. })) => Err(refusal.into()),
        Ok(Some(receipt)) => Ok(receipt),
        Ok(None) => Err(absent(name, "the stream was closed")),
        Err(status) => Err(absent(name, &one_line(&status))),
    }
}

fn absent(name: &str, error: &str) -> Shortfall {
    Shortfall::Absent(format!("the holder cannot reach the agent of {name}: {error}"))
}

impl From<ConnectionRefusal> for Shortfall {
    fn from(refusal: ConnectionRefusal) -> Self {
        match refusal.kind() {
            Kind::NotYet => Self::Absent(refusal.reason),
            Kind::ByDesign => Self::ByDesign(refusal.reason),
            Kind::Unspecified => Self::Failed(refusal.reason),
        }
    }
}

impl From<Shortfall> for ConnectionRefusal {
    fn from(shortfall: Shortfall) -> Self {
        let (kind, reason) = match shortfall {
            Shortfall::Absent(reason) => (Kind::NotYet, reason),
            Shortfall::ByDesign(reason) => (Kind::ByDesign, reason),
            Shortfall::Failed(reason) => (Kind::Unspecified, reason),
        };
        Self { kind: kind.into(), reason }
    }
}

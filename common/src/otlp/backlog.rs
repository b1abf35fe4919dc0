//! The encoded batches of one signal that the receiver has yet to accept, and the task that sends them in order.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use opentelemetry_http::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::Signal;
use super::client::{Failure, PartialSuccess, Retry, Transport};

/// Capacity of one signal's backlog. A larger batch is accepted only into an empty backlog.
const MAX_BYTES: u32 = 4 << 20;
const MIN_BACKOFF: Duration = Duration::from_millis(200);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Limit of the delay that a receiver can request.
const MAX_RETRY_AFTER: Duration = Duration::from_mins(5);
/// Delays in milliseconds before the last retries, when the process is about to exit.
const CLOSING_DELAYS_MS: [u64; 3] = [50, 100, 200];
/// A kind of problem is reported again only after it has been absent for this long.
const QUIET_PERIOD: Duration = Duration::from_mins(10);
const MAX_REASON_CHARS: usize = 200;

/// By signal. Global, because a process has one set of exporters.
static DROPPED_ITEMS: [AtomicU64; 3] = [const { AtomicU64::new(0) }; 3];

/// Returns the number of spans, data points or log records that were dropped, or that the receiver has rejected.
#[must_use]
pub fn dropped_items(signal: Signal) -> u64 {
    DROPPED_ITEMS[signal as usize].load(Ordering::Relaxed)
}

fn count_dropped(signal: Signal, items: usize) {
    DROPPED_ITEMS[signal as usize].fetch_add(items as u64, Ordering::Relaxed);
}

/// Returns for how long a batch is retried.
const fn retry_period(is_superseded: bool) -> Duration {
    Duration::from_secs(if is_superseded { 1 } else { 60 })
}

/// A problem with the export of a signal, worth one warning.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    signal: Signal,
    reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    Retrying,
    Dropping,
    PartialSuccess,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (signal, reason) = (self.signal.name(), &self.reason);
        match self.kind {
            ProblemKind::Retrying => write!(f, "cannot export {signal}, retrying: {reason}"),
            ProblemKind::Dropping => write!(f, "cannot export {signal}, dropping some: {reason}"),
            ProblemKind::PartialSuccess => {
                write!(f, "the OTLP receiver reports a partial success for {signal}: {reason}")
            }
        }
    }
}

#[derive(Debug)]
struct Batch {
    body: Bytes,
    items: usize,
    queued_at: Instant,
    _bytes: OwnedSemaphorePermit,
}

/// The queue of batches. No method blocks.
#[derive(Clone, Debug)]
pub(super) struct Backlog {
    signal: Signal,
    /// Bounded by `free_bytes`.
    batches: mpsc::UnboundedSender<Batch>,
    free_bytes: Arc<Semaphore>,
    has_overflowed: Arc<AtomicBool>,
}

impl Backlog {
    /// Returns a backlog and its task, which ends soon after `is_closing` becomes true. A batch `is_superseded` if
    /// the next one makes up for its loss, as with cumulative metrics.
    pub(super) fn new<T: Transport>(
        signal: Signal,
        is_superseded: bool,
        transport: T,
        is_closing: watch::Receiver<bool>,
        report: fn(&Problem),
    ) -> (Self, impl Future<Output = ()> + Send + use<T>) {
        let (batches, receiver) = mpsc::unbounded_channel();
        let has_overflowed = Arc::<AtomicBool>::default();
        let sender = Sender {
            signal,
            retry_period: retry_period(is_superseded),
            transport,
            is_closing,
            report,
            has_overflowed: Arc::clone(&has_overflowed),
            outage: None,
            closing_retries: 0,
            problems_seen_at: BTreeMap::new(),
        };
        let free_bytes = Arc::new(Semaphore::new(MAX_BYTES as usize));
        (Self { signal, batches, free_bytes, has_overflowed }, sender.run(receiver))
    }

    /// Adds a batch. A full backlog drops the new batch, because the start of an incident explains the most.
    pub(super) fn push(&self, mut body: Vec<u8>, items: usize) {
        let size = u32::try_from(body.len()).map_or(MAX_BYTES, |size| size.clamp(1, MAX_BYTES));
        let Ok(bytes) = Arc::clone(&self.free_bytes).try_acquire_many_owned(size) else {
            return self.count_overflow(items);
        };
        body.shrink_to_fit();
        let batch = Batch { body: body.into(), items, queued_at: Instant::now(), _bytes: bytes };
        if self.batches.send(batch).is_err() {
            count_dropped(self.signal, items);
        }
    }

    /// Counts items that found a queue full. The task reports it, because the caller may be writing a log line.
    pub(super) fn count_overflow(&self, items: usize) {
        count_dropped(self.signal, items);
        self.has_overflowed.store(true, Ordering::Relaxed);
    }
}

/// The last of a series of retryable failures.
struct Outage {
    failure: Failure,
    failed_at: Instant,
    backoff: Duration,
    retry_at: Instant,
}

impl Outage {
    fn new(failure: Failure, failed_at: Instant, previous: Option<&Self>) -> Self {
        let backoff = previous.map_or(MIN_BACKOFF, |it| (it.backoff * 2).min(MAX_BACKOFF));
        let delay = match failure.retry {
            Retry::After(delay) => delay.clamp(backoff, MAX_RETRY_AFTER),
            Retry::Never | Retry::WithBackoff => backoff,
        };
        Self { failure, failed_at, backoff, retry_at: failed_at + delay + jitter(backoff) }
    }

    /// Whether an attempt has failed after the retry period of a batch.
    fn has_outlasted(&self, retry_period: Duration, queued_at: Instant) -> bool {
        self.failed_at >= queued_at + retry_period
    }
}

struct Sender<T> {
    signal: Signal,
    retry_period: Duration,
    transport: T,
    is_closing: watch::Receiver<bool>,
    report: fn(&Problem),
    has_overflowed: Arc<AtomicBool>,
    outage: Option<Outage>,
    closing_retries: usize,
    problems_seen_at: BTreeMap<ProblemKind, Instant>,
}

impl<T: Transport> Sender<T> {
    async fn run(mut self, mut batches: mpsc::UnboundedReceiver<Batch>) {
        loop {
            let batch = tokio::select! {
                biased;
                Some(batch) = batches.recv() => batch,
                _ = self.is_closing.wait_for(|is_closing| *is_closing) => return,
            };
            match self.deliver(&batch).await {
                Ok(partial) if partial == PartialSuccess::default() => {}
                Ok(PartialSuccess { rejected, message }) => {
                    let count = usize::try_from(rejected).unwrap_or(0).min(batch.items);
                    count_dropped(self.signal, count);
                    let reason = format!("{rejected} rejected: {message}");
                    self.warn(ProblemKind::PartialSuccess, &reason);
                }
                Err(reason) => {
                    count_dropped(self.signal, batch.items);
                    self.warn(ProblemKind::Dropping, &reason);
                }
            }
            if self.has_overflowed.swap(false, Ordering::Relaxed) {
                self.warn(ProblemKind::Dropping, "the queue is full");
            }
        }
    }

    /// Sends `batch` until the receiver accepts or refuses it, or until an attempt has failed after its retry period.
    async fn deliver(&mut self, batch: &Batch) -> Result<PartialSuccess, String> {
        loop {
            self.wait_for_attempt(batch).await?;
            let result = self.transport.send(batch.body.clone()).await;
            let previous = self.outage.take();
            let failure = match result {
                Err(failure) if failure.retry != Retry::Never => failure,
                result => return result.map_err(|failure| failure.reason),
            };
            self.warn(ProblemKind::Retrying, &failure.reason);
            self.outage = Some(Outage::new(failure, Instant::now(), previous.as_ref()));
        }
    }

    /// Waits until the next attempt is due. Fails with the last failure's reason if there is to be none for `batch`.
    async fn wait_for_attempt(&mut self, batch: &Batch) -> Result<(), String> {
        let Some(outage) = &self.outage else { return Ok(()) };
        let give_up = || outage.failure.reason.clone();
        if outage.has_outlasted(self.retry_period, batch.queued_at) {
            return Err(give_up());
        }
        tokio::select! {
            biased;
            _ = self.is_closing.wait_for(|is_closing| *is_closing) => {}
            () = sleep_until(outage.retry_at) => return Ok(()),
        }
        let is_throttled =
            matches!(outage.failure.retry, Retry::After(_)) && Instant::now() < outage.retry_at;
        let delay_ms = CLOSING_DELAYS_MS.get(self.closing_retries).filter(|_| !is_throttled);
        let delay = Duration::from_millis(*delay_ms.ok_or_else(give_up)?);
        self.closing_retries += 1;
        sleep(delay).await;
        Ok(())
    }

    fn warn(&mut self, kind: ProblemKind, reason: &str) {
        let now = Instant::now();
        if self.problems_seen_at.insert(kind, now).is_none_or(|last| now - last >= QUIET_PERIOD) {
            let printable = reason.chars().map(|it| if it.is_control() { ' ' } else { it });
            let reason = printable.take(MAX_REASON_CHARS).collect();
            (self.report)(&Problem { kind, signal: self.signal, reason });
        }
    }
}

/// Returns a random duration of up to a quarter of `backoff`, so that a fleet does not retry in step.
fn jitter(backoff: Duration) -> Duration {
    backoff * u32::from(RandomState::new().hash_one(()).to_le_bytes()[0]) / 1024
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::{Mutex, PoisonError};

    use tokio::sync::MutexGuard;
    use tokio::task::JoinHandle;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    thread_local! {
        static PROBLEMS: RefCell<Vec<ProblemKind>> = const { RefCell::new(Vec::new()) };
    }
    /// Serializes the tests, which share the counter of dropped items.
    static COUNTER: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

    #[derive(Default)]
    struct Receiver {
        retry: Option<Retry>,
        partial_success: PartialSuccess,
        attempts: usize,
        /// The first byte of each accepted batch.
        accepted: Vec<u8>,
    }

    impl Transport for Arc<Mutex<Receiver>> {
        async fn send(&mut self, body: Bytes) -> Result<PartialSuccess, Failure> {
            let mut receiver = self.lock().unwrap_or_else(PoisonError::into_inner);
            receiver.attempts += 1;
            if let Some(retry) = receiver.retry {
                return Err(Failure { reason: "down".into(), retry });
            }
            receiver.accepted.push(body[0]);
            Ok(receiver.partial_success.clone())
        }
    }

    struct Bench {
        backlog: Backlog,
        receiver: Arc<Mutex<Receiver>>,
        is_closing: watch::Sender<bool>,
        task: JoinHandle<()>,
        _counter: MutexGuard<'static, ()>,
    }

    impl Bench {
        /// Uses the shortest retry period.
        async fn start(retry: Option<Retry>) -> Self {
            let counter = COUNTER.lock().await;
            DROPPED_ITEMS[Signal::Metrics as usize].store(0, Ordering::Relaxed);
            PROBLEMS.take();
            let receiver = Arc::new(Mutex::new(Receiver { retry, ..Receiver::default() }));
            let (is_closing, closing) = watch::channel(false);
            let report = |problem: &Problem| PROBLEMS.with_borrow_mut(|it| it.push(problem.kind));
            let (backlog, task) =
                Backlog::new(Signal::Metrics, true, receiver.clone(), closing, report);
            Self { backlog, receiver, is_closing, task: tokio::spawn(task), _counter: counter }
        }

        fn receiver(&self) -> std::sync::MutexGuard<'_, Receiver> {
            self.receiver.lock().unwrap()
        }

        /// Adds numbered batches of ten items.
        fn push(&self, count: u8, size: usize) {
            (0..count).for_each(|number| self.backlog.push(vec![number; size], 10));
        }

        async fn wait_until(&self, condition: impl Fn(&Receiver) -> bool) {
            let poll = async {
                while !condition(&self.receiver()) {
                    sleep(SECOND / 100).await;
                }
            };
            tokio::time::timeout(60 * SECOND, poll).await.unwrap();
        }

        /// Returns the number of dropped items and the reported problems.
        async fn close(&mut self) -> (u64, Vec<ProblemKind>) {
            self.is_closing.send_replace(true);
            tokio::time::timeout(60 * SECOND, &mut self.task).await.unwrap().unwrap();
            (dropped_items(Signal::Metrics), PROBLEMS.take())
        }
    }

    #[test]
    fn logs_are_retried_for_a_minute_and_no_sooner_than_requested() {
        let last_attempt = |retry| {
            let (start, failure) = (Instant::now(), Failure { reason: String::new(), retry });
            let mut outage = Outage::new(failure.clone(), start, None);
            while !outage.has_outlasted(retry_period(false), start) {
                outage = Outage::new(failure.clone(), outage.retry_at, Some(&outage));
            }
            (outage.failed_at - start).as_secs()
        };
        assert!((60..67).contains(&last_attempt(Retry::WithBackoff)));
        assert!((60..67).contains(&last_attempt(Retry::After(Duration::ZERO))));
        assert_eq!(last_attempt(Retry::After(45 * SECOND)), 90);
        assert_eq!(last_attempt(Retry::After(Duration::MAX)), MAX_RETRY_AFTER.as_secs());
    }

    #[tokio::test]
    async fn outage_keeps_the_oldest_batches_that_fit_and_counts_the_rest() {
        let mut bench = Bench::start(Some(Retry::WithBackoff)).await;
        bench.push(10, 1 << 20);
        bench.wait_until(|it| it.attempts > 0).await;
        bench.receiver().retry = None;
        bench.wait_until(|it| it.accepted == [0, 1, 2, 3]).await;
        bench.push(1, 5 << 20);
        assert_eq!(bench.close().await, (60, vec![ProblemKind::Retrying, ProblemKind::Dropping]));
        assert_eq!(bench.receiver().accepted, [0, 1, 2, 3, 0]);
    }

    #[tokio::test]
    async fn batches_expire_together() {
        let mut bench = Bench::start(Some(Retry::WithBackoff)).await;
        bench.push(100, 1);
        bench.wait_until(|_| dropped_items(Signal::Metrics) == 1000).await;
        assert_eq!(bench.close().await.1, [ProblemKind::Retrying, ProblemKind::Dropping]);
        assert!(bench.receiver().attempts < 10);
    }

    #[tokio::test]
    async fn refused_and_rejected_items_are_counted_and_not_retried() {
        let mut bench = Bench::start(Some(Retry::Never)).await;
        bench.push(3, 1);
        bench.wait_until(|it| it.attempts == 3).await;
        let partial_success = PartialSuccess { rejected: 4, message: "quota".into() };
        *bench.receiver() = Receiver { partial_success, ..Receiver::default() };
        bench.push(3, 1);
        let problems = vec![ProblemKind::Dropping, ProblemKind::PartialSuccess];
        assert_eq!(bench.close().await, (30 + 12, problems));
        assert_eq!(bench.receiver().attempts, 3);
    }

    #[tokio::test]
    async fn closing_leaves_a_few_retries_for_all_batches_and_none_if_throttled() {
        for (retry, max_attempts) in [(Retry::WithBackoff, 4), (Retry::After(MAX_RETRY_AFTER), 1)] {
            let mut bench = Bench::start(Some(retry)).await;
            bench.push(20, 1);
            assert_eq!(bench.close().await.0, 200);
            assert!(bench.receiver().attempts <= max_attempts);
        }
    }
}

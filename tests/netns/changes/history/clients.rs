//! Single reads and writes through `lvsctl` and gRPC, and their record.
//!
//! The register is the weight of the only real server. A write repeats its value in the revision's message, so that the
//! history shows it.

use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use lvsmesh_agent::transport::channels::reason;
use lvsmesh_agent::transport::trailers::{NO_LOG, NO_MEMBER, NO_QUORUM, NOT_LEADER};
use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_tests::ctl::{CtlOutput, Lvsctl};
use lvsmesh_tests::document::Document;
use lvsmesh_tests::history::{Entry, History, Outcome, Read, Write};
use lvsmesh_tests::scaled;
use tokio::runtime::{Builder, Runtime};

/// Shorter than an agent's wait for a leader, so that a write without a quorum ends soon.
const LVSCTL_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than an agent's wait for a leader, so that the agent's own errors arrive.
const GRPC_TIMEOUT: Duration = Duration::from_secs(10);
/// The gRPC status code `ABORTED`.
const ABORTED: i32 = 10;

/// Performs operations for any number of threads, and records them.
pub(super) struct Clients {
    started_at: Instant,
    next_value: AtomicU32,
    history: Mutex<History>,
}

/// Returns the message of the write of `value`. No message contains another.
pub(super) fn message(value: u32) -> String {
    format!("write {value}.")
}

fn real_servers(value: u32) -> String {
    format!("[{{ address: 192.168.3.50, port: 80, weight: {value} }}]")
}

fn history_entry(revision: &v1::Revision) -> Entry {
    let value = revision.message.trim_start_matches("write ").trim_end_matches('.');
    Entry { revision: revision.revision, value: value.parse().expect("a write's message") }
}

/// Parses the output of `lvsctl get`.
fn printed_entry(document: &str) -> Entry {
    let number_after = |label: &str| {
        let (_, rest) = document.split_once(label).expect("the document has the label");
        rest.split(|c: char| !c.is_ascii_digit()).next().unwrap_or_default()
    };
    Entry {
        revision: number_after("# revision ").parse().expect("a revision"),
        value: number_after("weight: ").parse().expect("a weight"),
    }
}

fn lvsctl_timeout() -> String {
    format!("--timeout={}s", scaled(LVSCTL_TIMEOUT).as_secs())
}

fn lvsctl_outcome(output: &CtlOutput) -> Outcome {
    match output.code {
        0 => {
            let response: serde_json::Value = serde_json::from_str(&output.out).expect("JSON");
            Outcome::Acknowledged { revision: response["revision"].as_u64().expect("a revision") }
        }
        8 if output.err.contains("may or may not take effect") => Outcome::Unknown,
        _ => Outcome::Refused,
    }
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("there are descriptors left")
}

/// Runs a gRPC call. Returns `None` after [`GRPC_TIMEOUT`].
fn block_on<T>(call: impl Future<Output = Option<T>>) -> Option<T> {
    runtime().block_on(async { tokio::time::timeout(scaled(GRPC_TIMEOUT), call).await.ok()? })
}

impl Clients {
    pub(super) fn new() -> Self {
        // A document omits the default weight of 1.
        Self { started_at: Instant::now(), next_value: 2.into(), history: Mutex::default() }
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("no client has panicked")
    }

    pub(super) fn new_value(&self) -> u32 {
        self.next_value.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn timed<T>(&self, operation: impl FnOnce() -> T) -> (T, Range<Duration>) {
        let start = self.elapsed();
        (operation(), start..self.elapsed())
    }

    /// Writes with `lvsctl apply`.
    pub(super) fn apply(
        &self,
        ctl: &Lvsctl,
        value: u32,
        expected_revision: Option<u64>,
    ) -> Outcome {
        let document = Document {
            extra_fleet_keys: ", no_quorum: auto".to_owned(),
            pools_and_services: format!(
                "pools: [{{ name: register, real_servers: {} }}]",
                real_servers(value)
            ),
            ..Document::vip_only()
        };
        let file = ctl.directory.join(format!("{value}.yaml"));
        std::fs::write(&file, document.to_yaml()).expect("the lab's directory is writable");
        let file = file.to_string_lossy();
        let condition = expected_revision.map(|it| format!("--expected-revision={it}"));
        let mut command = vec!["apply", "-f", &file];
        command.extend(condition.as_deref());
        self.write_with_lvsctl(ctl, &command, value, expected_revision)
    }

    /// Writes with `lvsctl pool set`, which reads the document first and starts again after a conflict.
    pub(super) fn edit(&self, ctl: &Lvsctl, value: u32) -> Outcome {
        let setting = format!("real_servers={}", real_servers(value));
        self.write_with_lvsctl(ctl, &["pool", "set", "register", &setting], value, None)
    }

    fn write_with_lvsctl(
        &self,
        ctl: &Lvsctl,
        command: &[&str],
        value: u32,
        expected_revision: Option<u64>,
    ) -> Outcome {
        let options = ["-m", &message(value), "-o", "json", &lvsctl_timeout()];
        let (output, interval) = self.timed(|| ctl.run(&[command, &options].concat()));
        let outcome = lvsctl_outcome(&output);
        let description = format!(
            "lvsctl {} at {:?} exited with {}: {}",
            command[0], ctl.endpoints, output.code, output.err
        );
        self.history().writes.push(Write {
            value,
            expected_revision,
            outcome,
            interval,
            description,
        });
        outcome
    }

    /// Calls `Apply` on an agent's socket with an edit of `base`, with its revision and without a request ID.
    pub(super) fn call_apply(&self, socket: &str, value: u32, base: v1::GetResponse) -> Outcome {
        let expected_revision = Some(base.revision);
        let mut document = base.document.expect("there is a document");
        document.pools[0].real_servers[0].weight = Some(value);
        let request = v1::ApplyRequest {
            document: Some(document),
            expected_revision,
            message: message(value),
            ..Default::default()
        };
        let mut request = tonic::Request::new(request);
        lvsmesh_proto::version::set_client_level(request.metadata_mut(), LEVEL);
        let (result, interval) = self.timed(|| {
            block_on(async {
                Some(ControlClient::connect(socket.to_owned()).await.ok()?.apply(request).await)
            })
        });
        let outcome = match &result {
            Some(Ok(response)) => Outcome::Acknowledged { revision: response.get_ref().revision },
            Some(Err(status))
                if i32::from(status.code()) == ABORTED
                    || matches!(
                        reason(status),
                        Some(NO_QUORUM | NO_LOG | NO_MEMBER | NOT_LEADER)
                    ) =>
            {
                Outcome::Refused
            }
            Some(Err(_)) | None => Outcome::Unknown,
        };
        let error = result.and_then(Result::err).map(|status| status.to_string());
        let description = format!("Apply at {socket}: {}", error.unwrap_or_default());
        self.history().writes.push(Write {
            value,
            expected_revision,
            outcome,
            interval,
            description,
        });
        outcome
    }

    /// Reads with `lvsctl get`, and returns the revision.
    pub(super) fn get(&self, ctl: &Lvsctl) -> Option<u64> {
        let (output, interval) = self.timed(|| ctl.run(&["get", &lvsctl_timeout()]));
        if output.code != 0 {
            return None;
        }
        let entry = printed_entry(&output.out);
        let is_marked_stale = output.err.contains("a newer revision may exist");
        let description = format!("lvsctl get at {:?}", ctl.endpoints);
        self.history().reads.push(Read { entry, is_marked_stale, interval, description });
        Some(entry.revision)
    }

    /// Calls `Get` on an agent's socket.
    pub(super) fn call_get(&self, socket: &str) -> Option<v1::GetResponse> {
        let (response, interval) = self.timed(|| {
            block_on(async {
                let mut control = ControlClient::connect(socket.to_owned()).await.ok()?;
                control.get(v1::GetRequest::default()).await.ok()
            })
        });
        let response = response?.into_inner();
        // An agent that has just started may not have applied its log yet.
        let pool = response.document.as_ref().and_then(|document| document.pools.first());
        let value = pool.and_then(|pool| pool.real_servers[0].weight);
        assert!(value.is_some() || response.stale, "{socket} returned no register: {response:?}");
        self.history().reads.push(Read {
            entry: Entry { revision: response.revision, value: value? },
            is_marked_stale: response.stale,
            interval,
            description: format!("Get at {socket}"),
        });
        Some(response)
    }

    /// Calls `History` on an agent's socket, and adds the revisions to the log. A `limit` of 0 lists all that are kept.
    pub(super) fn call_history(&self, socket: &str, limit: u32) -> Option<v1::HistoryResponse> {
        let (response, interval) = self.timed(|| {
            block_on(async {
                let mut control = ControlClient::connect(socket.to_owned()).await.ok()?;
                control.history(v1::HistoryRequest { limit }).await.ok()
            })
        });
        let response = response?.into_inner();
        let newest = response.revisions.first().map(history_entry);
        assert!(newest.is_some() || response.stale, "{socket} returned no revision");
        let description = format!("History at {socket}");
        let mut history = self.history();
        history.reads.push(Read {
            entry: newest?,
            is_marked_stale: response.stale,
            interval,
            description,
        });
        history.log.extend(response.revisions.iter().map(history_entry));
        Some(response)
    }
}

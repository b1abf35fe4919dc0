//! Reads this kernel's connection table as records.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lvsmesh_core::connection_copy::{Record, Row};
use lvsmesh_core::error_chain::chain;
use lvsmesh_kernel::ipvs::{Connection, Connections};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};

use super::Shared;
use crate::node::connection_scan::{Budget, Coverage, scan};

/// The limits of one pass. Its time grows with the square of the table's size.
pub(super) const BUDGET: Budget = Budget { entries: 1_000_000, time: Duration::from_mins(1) };
const ROWS_PER_CHUNK: usize = 400;
/// The thread waits while so many chunks are queued.
const MAX_QUEUED_CHUNKS: usize = 8;

/// One pass over the table. Dropping it ends the pass.
pub(super) struct TableReader {
    chunks: mpsc::Receiver<Vec<Record>>,
    thread: JoinHandle<Result<Coverage, String>>,
}

impl TableReader {
    /// Starts a pass, once no other is running.
    pub(super) async fn start(shared: &Shared) -> Self {
        let lock = Arc::clone(&shared.table_reader).lock_owned().await;
        let (sender, chunks) = mpsc::channel(MAX_QUEUED_CHUNKS);
        let thread = spawn_blocking(move || {
            let (_lock, started_at, mut chunk) = (lock, Instant::now(), Vec::new());
            let visit = |connection: Connection| {
                chunk.extend(to_record(&connection));
                let is_abandoned = chunk.len() == ROWS_PER_CHUNK
                    && sender.blocking_send(std::mem::take(&mut chunk)).is_err();
                if is_abandoned { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            };
            let coverage =
                Connections::open().and_then(|it| scan(it, BUDGET, || started_at.elapsed(), visit));
            let _abandoned = sender.blocking_send(chunk);
            coverage.map_err(|error| chain(&error))
        });
        Self { chunks, thread }
    }

    /// Returns the next rows, or `None` at the end.
    pub(super) async fn next(&mut self) -> Option<Vec<Record>> {
        self.chunks.recv().await
    }

    /// Returns whether the pass has reached the end of the table.
    pub(super) async fn finish(self) -> Result<Coverage, String> {
        drop(self.chunks);
        self.thread.await.map_err(|error| error.to_string())?
    }
}

fn to_record(connection: &Connection) -> Option<Record> {
    Record::from_row(Row {
        protocol: &connection.protocol,
        client: connection.client,
        virtual_address: connection.virtual_address,
        real_server: connection.destination,
        state: &connection.state,
        expires: connection.expires,
        engine: connection.engine.as_ref().map(|(name, data)| (name.as_str(), data.as_str())),
    })
}

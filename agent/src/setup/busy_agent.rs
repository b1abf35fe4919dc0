//! Retries a step of a join while the agent closes connections, as it does past its limits for anonymous callers.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use tokio::time::{Instant, sleep};

const RETRY_PERIOD: Duration = Duration::from_secs(20);
/// A random time of up to as much is added, so that refused machines do not return together.
const RETRY_DELAY_MS: u64 = 500;

pub(super) async fn retry_while_busy<T, E, F>(attempt: impl Fn() -> F) -> Result<T, E>
where
    E: Error + 'static,
    F: Future<Output = Result<T, E>>,
{
    let deadline = Instant::now() + RETRY_PERIOD;
    loop {
        match attempt().await {
            Err(error) if is_closed_connection(&error) && Instant::now() < deadline => {}
            result => return result,
        }
        tracing::info!("the agent closed the connection and may be busy; retrying");
        let jitter_ms = getrandom::u64().unwrap_or_default() % RETRY_DELAY_MS;
        sleep(Duration::from_millis(RETRY_DELAY_MS + jitter_ms)).await;
    }
}

fn is_closed_connection(error: &(dyn Error + 'static)) -> bool {
    let kind = error.downcast_ref().map(io::Error::kind);
    matches!(
        kind,
        Some(ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
    ) || error.downcast_ref::<hyper::Error>().is_some_and(|it| it.is_canceled() || it.is_closed())
        || error.source().is_some_and(is_closed_connection)
}

//! The end of `lvsctl drain --wait`: the real servers become idle, the deadline passes, or the rest is closed.

use std::time::Duration;

use lvsmesh_core::model::text;
use lvsmesh_proto::v1;

use super::{call_drain, wait};
use crate::client::Client;
use crate::error::{Exit, Failure};
use crate::output::print_stderr;

/// Time for the directors to apply a closed drain.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(20);

/// How a successful wait has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Idle,
    /// No connection is known, but some cannot be counted.
    ApparentlyIdle,
    Closed,
}

impl Ending {
    /// Returns the words that follow `gets no new connections`.
    pub(super) const fn message_suffix(self) -> &'static str {
        match self {
            Self::Idle => ", and has no open connections left",
            Self::ApparentlyIdle => ", and has none left that can be counted",
            Self::Closed => ", and was taken out of the IPVS table to close the rest",
        }
    }
}

/// Waits up to `deadline` for the real servers of `drain` to become idle, and otherwise sends `close`, if that is set.
pub(super) async fn finish(
    client: &Client,
    drain: &v1::DrainResponse,
    deadline: Duration,
    close: Option<v1::DrainRequest>,
    warnings: &mut Vec<String>,
) -> Result<Ending, Failure> {
    let (drained, services) = (&drain.real_servers, &drain.services);
    let counted = match wait::wait_until_unscheduled(client, drained, services, deadline).await {
        Ok(timeout) => wait::wait_until_drained(client, drained, services, timeout).await,
        Err(failure) => Err(failure),
    };
    if let Ok(remaining) = &counted {
        let caveats = remaining.caveats();
        let ending = if caveats.is_empty() { Ending::Idle } else { Ending::ApparentlyIdle };
        warnings.extend(caveats);
        if !remaining.may_have_connections() {
            return Ok(ending);
        }
    }
    let deadline = text::duration(deadline);
    let Some(close) = close else {
        let message = format!("connections remain after {deadline}: {}", counted?);
        return Err(Failure::new(Exit::TimedOut, message).with_hint(
            "it stays drained; run the command again to keep waiting, or add `--then close` to end them",
        ));
    };
    if let Ok(remaining) = &counted {
        print_stderr(&format!("closing after {deadline}: {remaining}"));
    }
    let for_reboot = close.for_reboot;
    warnings.extend(call_drain(client, close).await?.warnings);
    if let Some(inherited) = counted.ok().map(|it| it.inherited).filter(|count| *count > 0) {
        warnings.push(format!(
            "IPVS cannot end the connections and flows that the holder has inherited from another director \
             ({inherited}); they reach the real server until it closes them or they expire"
        ));
    }
    // For a reboot, it keeps its place in the services that hash.
    if !for_reboot {
        wait::wait_until_unlisted(client, drained, services, CLOSE_TIMEOUT).await?;
    }
    Ok(Ending::Closed)
}

//! Follows the kernel's links and addresses.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_kernel::address::{Addresses, Event, Events, Link};
use lvsmesh_kernel::{KernelError, chain};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// Links by name.
pub type Links = BTreeMap<String, Link>;

/// After a failure, before the next try.
const AGAIN: Duration = Duration::from_secs(1);

/// Follows the kernel's links and addresses until `shutdown` is cancelled.
pub async fn monitor(
    links: watch::Sender<Links>,
    news: mpsc::Sender<Event>,
    shutdown: CancellationToken,
) {
    loop {
        let failure = tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            failure = follow(&links, &news) => failure,
        };
        if let Err(error) = failure {
            tracing::warn!(error = %chain(&error), "netlink monitoring of links and addresses failed; restarting it");
        }
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            () = sleep(AGAIN) => {}
        }
    }
}

async fn follow(
    links: &watch::Sender<Links>,
    news: &mpsc::Sender<Event>,
) -> Result<(), KernelError> {
    // Subscribed before the first listing, so that no change is missed between them.
    let mut events = Events::subscribe()?;
    let addresses = Addresses::open()?;
    let mut resync = true;
    loop {
        if std::mem::take(&mut resync) {
            let listed = addresses.links().await?;
            publish(links, |links| *links = listed);
            pass_on(news, Event::Resync);
        }
        match events.next().await? {
            Event::Link(link) => publish(links, |links| {
                // A link that was renamed is there under its old name too.
                links.retain(|_, other| other.index != link.index);
                links.insert(link.name.clone(), link);
            }),
            Event::LinkGone { interface } => publish(links, |links| {
                links.remove(&interface);
            }),
            Event::Resync => resync = true,
            event @ (Event::Address { .. } | Event::AddressGone { .. }) => pass_on(news, event),
        }
    }
}

fn publish(links: &watch::Sender<Links>, change: impl FnOnce(&mut Links)) {
    links.send_if_modified(|links| {
        let before = links.clone();
        change(links);
        *links != before
    });
}

/// Drops the event if the channel is full: then a round is due anyway, and it reads everything.
fn pass_on(news: &mpsc::Sender<Event>, event: Event) {
    if news.try_send(event).is_err() {
        tracing::debug!("netlink address notifications were lost; resynchronizing");
    }
}

//! Watches all discovery files with one inotify instance and one thread.
//!
//! The watch is on a file's directory, because a rename replaces the inode. It stays until the directory is deleted.

use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use inotify::{Event, EventMask, Inotify, WatchDescriptor, WatchMask, Watches};
use tokio::sync::{Notify, watch};

/// Starts with the first watch.
static WATCHER: Mutex<Option<Watcher>> = Mutex::new(None);

/// The events after which a file has new contents, and no writer is at work.
const FINISHED_CHANGES: WatchMask =
    WatchMask::CLOSE_WRITE.union(WatchMask::CREATE).union(WatchMask::DELETE).union(WatchMask::MOVE);

/// What the watcher and the reader of one file share.
#[derive(Debug, Default)]
pub(super) struct Signals {
    pub(super) changed: Notify,
    /// Whether a program has modified the file in place, and has not closed it yet.
    pub(super) has_writer: watch::Sender<bool>,
    /// A symbolic link can change without an event for its name. For example, an update of a Kubernetes `ConfigMap`
    /// replaces only a link to a directory.
    pub(super) is_link: AtomicBool,
}

struct Watcher {
    watches: Watches,
    directories: HashMap<WatchDescriptor, Vec<(OsString, Weak<Signals>)>>,
}

/// Whether [`watch()`] has succeeded for `signals`, and the directory still exists.
pub(super) fn is_watched(signals: &Arc<Signals>) -> bool {
    Arc::weak_count(signals) > 0
}

/// Reports the changes of `path` to `signals`, until they are dropped. Blocks on a hung file system.
pub(super) fn watch(path: &Path, signals: &Arc<Signals>) -> io::Result<()> {
    let directory = path.parent().unwrap_or_else(|| Path::new("/"));
    let events = FINISHED_CHANGES | WatchMask::MODIFY | WatchMask::ATTRIB;
    // The lock is not held meanwhile, so that a blocked directory delays no other.
    let directory = running_watches()?.add(directory, events)?;
    with_watcher(|watcher| {
        let files = watcher.directories.entry(directory).or_default();
        files.retain(|(_, signals)| signals.strong_count() > 0);
        files.push((path.file_name().unwrap_or_default().to_owned(), Arc::downgrade(signals)));
    });
    Ok(())
}

fn running_watches() -> io::Result<Watches> {
    let mut watcher = WATCHER.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(running) = &*watcher {
        return Ok(running.watches.clone());
    }
    let inotify = Inotify::init()?;
    let watches = inotify.watches();
    std::thread::Builder::new().name("file-watcher".into()).spawn(|| pass_events_on(inotify))?;
    *watcher = Some(Watcher { watches: watches.clone(), directories: HashMap::new() });
    drop(watcher);
    Ok(watches)
}

fn with_watcher(action: impl FnOnce(&mut Watcher)) {
    if let Some(watcher) = &mut *WATCHER.lock().unwrap_or_else(PoisonError::into_inner) {
        action(watcher);
    }
}

fn pass_events_on(mut inotify: Inotify) {
    let mut buffer = [0; 4096];
    loop {
        match inotify.read_events_blocking(&mut buffer) {
            Ok(events) => with_watcher(|it| events.for_each(|event| it.pass_on(&event))),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => {
                tracing::debug!(%error, "cannot read changes of discovery files");
                *WATCHER.lock().unwrap_or_else(PoisonError::into_inner) = None;
                return;
            }
        }
    }
}

impl Watcher {
    fn pass_on(&mut self, event: &Event<&std::ffi::OsStr>) {
        if event.mask.contains(EventMask::IGNORED) {
            self.directories.remove(&event.wd);
        }
        if event.mask.contains(EventMask::Q_OVERFLOW) {
            let all = self.directories.values().flatten().filter_map(|(_, it)| it.upgrade());
            all.for_each(|signals| signals.changed.notify_one());
        }
        let is_finished = event.mask.bits() & FINISHED_CHANGES.bits() != 0;
        for (name, signals) in self.directories.get(&event.wd).into_iter().flatten() {
            let Some(signals) = signals.upgrade() else { continue };
            let is_named = event.name == Some(name);
            if is_named && !event.mask.contains(EventMask::ATTRIB) {
                let is_open = !is_finished;
                signals.has_writer.send_if_modified(|it| std::mem::replace(it, is_open) != is_open);
            }
            if is_named || (is_finished && signals.is_link.load(Ordering::Relaxed)) {
                signals.changed.notify_one();
            }
        }
    }
}

//! The cases for what the replicated state holds beside the document.

use lvsmesh_tests::document::LVS_3;

use crate::discovery::{target_list, wait_for_servers};
use crate::documents::{pool, with_vip};
use crate::meter::Meter;

/// The size in a snapshot of one discovered real server.
const SERVER_BYTES: usize = 22;
const SNAPSHOT_POOL_COUNT: usize = 8;

pub(crate) fn operators(meter: &mut Meter, count: usize) {
    meter.start_fleet();
    meter.start();
    for number in 0..count {
        let name = format!("o{number}");
        let file = meter.path(&name);
        let arguments = ["operator", "create", &name, "--role", "viewer", "-f", &file];
        let _printed = meter.ctl(&arguments).expect_success();
    }
    let _list = meter.ctl(&["operator", "list"]).expect_success();
}

pub(crate) fn tokens(meter: &mut Meter, count: usize) {
    /// `init` creates one token for directors and one for real servers.
    const INITIAL_COUNT: usize = 2;

    meter.start_fleet();
    meter.start();
    for _ in INITIAL_COUNT..count {
        let _command = meter.ctl(&["token", "create"]).expect_success();
    }
    let _list = meter.ctl(&["token", "list"]).expect_success();
}

/// Each revision replaces all 10,000 real servers of a pool, so 200 of them exceed the 32 MiB that a snapshot keeps.
pub(crate) fn history(meter: &mut Meter, count: usize) {
    meter.start_fleet();
    meter.start();
    for revision in 0..count {
        let servers = 10_000 * revision..10_000 * (revision + 1);
        meter.apply(&with_vip(format!("pools:\n{}", pool("web", servers))));
    }
    let _oldest = meter.ctl(&["get", "--revision", "1"]).expect_success();
    let file = meter.path("snapshot");
    let _printed = meter.ctl(&["snapshot", "save", &file]).expect_success();
}

/// Fills the state with discovered real servers, saves it, and lets a new director catch up.
pub(crate) fn snapshot(meter: &mut Meter, bytes: usize) {
    let count = bytes / SERVER_BYTES / SNAPSHOT_POOL_COUNT;
    let file = meter.write("targets.json", target_list(count));
    let pool = |number| {
        format!(
            "- {{ name: p{number}, discovery: {{ file: {{ path: {file}, interval: 1h }} }} }}\n"
        )
    };
    meter.start_fleet();
    meter.start();
    for pool_count in 1..=SNAPSHOT_POOL_COUNT {
        let pools: String = (0..pool_count).map(pool).collect();
        meter.apply(&with_vip(format!("pools:\n{pools}")));
        wait_for_servers(meter, pool_count * count);
    }
    let saved = meter.path("snapshot");
    let _printed = meter.ctl(&["snapshot", "save", &saved]).expect_success();
    let saved_bytes = std::fs::metadata(&saved).expect("it was saved").len();
    assert!(saved_bytes.abs_diff(bytes as u64) < 20_000, "the snapshot has {saved_bytes} bytes");
    meter.fleet().join(LVS_3.0, "director");
}

/// A file that is read to its end, and then turns out to be no snapshot.
pub(crate) fn snapshot_file(meter: &mut Meter, bytes: usize) {
    let path = meter.path("snapshot");
    let file = std::fs::File::create(&path).expect("the directory is writable");
    file.set_len(bytes as u64).expect("the file system has sparse files");
    meter.start();
    let run = meter.ctl(&["snapshot", "inspect", &path]);
    assert!(run.err.contains("not an lvsmesh snapshot"), "{}", run.err);
}

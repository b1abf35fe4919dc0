//! Generated configurations behave as under keepalived, or the import's report names the difference.

use std::ops::Range;

use lvsmesh_tests::concurrency::Limit;
use lvsmesh_tests::differential::generated::{INSTANCES_PER_RUN, compare_with_keepalived};

/// Each run keeps two agents busy with many failover sets.
static RUNS: Limit = Limit::new(2);

const EXTENDED_SEEDS: Range<u64> = 101..117;
const _: () =
    assert!((EXTENDED_SEEDS.end - EXTENDED_SEEDS.start) * INSTANCES_PER_RUN as u64 >= 200);

fn assert_no_unnamed_difference(seeds: impl IntoIterator<Item = u64>) {
    let failures: Vec<String> = std::thread::scope(|scope| {
        let start_run = |seed| {
            let permit = RUNS.acquire();
            scope.spawn(move || {
                let _permit = permit;
                compare_with_keepalived(seed)
            })
        };
        let runs: Vec<_> = seeds.into_iter().map(start_run).collect();
        runs.into_iter().filter_map(|run| run.join().expect("the run ends").err()).collect()
    });
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn instances_without_virtual_macs() {
    assert_no_unnamed_difference([1, 101]);
}

#[test]
fn instances_with_virtual_macs() {
    assert_no_unnamed_difference([2]);
}

#[test]
fn two_hundred_instances() {
    assert_no_unnamed_difference(EXTENDED_SEEDS);
}

//! Decodes and applies log entries. Input: a snapshot file with the initial state, then varint-length-prefixed entries.
//!
//! Only the entries are mutated, so every fuzzed state is reachable from a state that a release wrote.

#![no_main]

#[path = "common/protobuf.rs"]
mod protobuf;
#[path = "common/state.rs"]
mod state;

use libfuzzer_sys::{fuzz_mutator, fuzz_target};
use lvsmesh_proto::convert::{decode_entry, decode_snapshot};
use prost::encoding::{decode_varint, encode_varint};

const ENTRY: &str = ".lvsmesh.internal.v1.LogEntry";

fuzz_target!(|data: &[u8]| {
    let Some((_, snapshot, log)) = state::split(data) else { return };
    let Ok(mut state) = decode_snapshot(snapshot) else { return };
    for entry in entries(log).iter().filter_map(|bytes| decode_entry(bytes).ok()) {
        let _outcome = state.apply(state.applied() + 1, entry.command);
    }
    state::assert_round_trip(&state);
});

fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    let Some((_, snapshot, log)) = state::split(&data[..size]) else { return size.min(max_size) };
    let mut entries = entries(log);
    let mut mutator = protobuf::Mutator::new(seed);
    mutator.learn(".lvsmesh.internal.v1.Snapshot", snapshot);
    entries.iter().for_each(|entry| mutator.learn(ENTRY, entry));

    let at = mutator.below(entries.len() + 1);
    match mutator.below(8) {
        _ if at == entries.len() => entries.push(mutator.message(ENTRY, 4)),
        0 => drop(entries.remove(at)),
        1 => entries.push(entries[at].clone()),
        _ => entries[at] = mutator.mutate(ENTRY, &entries[at]),
    }
    let mut input = data[..size - log.len()].to_vec();
    for entry in entries {
        encode_varint(entry.len() as u64, &mut input);
        input.extend(entry);
    }
    protobuf::store(&input, data, size, max_size)
});

fn entries(mut log: &[u8]) -> Vec<Vec<u8>> {
    let next = || {
        let length = usize::try_from(decode_varint(&mut log).ok()?).ok()?;
        Some(log.split_off(..length)?.to_vec())
    };
    std::iter::from_fn(next).collect()
}

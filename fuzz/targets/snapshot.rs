//! Snapshot files and the state in them. Input: a file, which is decoded as it is and with a correct checksum.

#![no_main]

#[path = "common/protobuf.rs"]
mod protobuf;
#[path = "common/state.rs"]
mod state;

use libfuzzer_sys::{fuzz_mutator, fuzz_target, fuzzer_mutate};
use lvsmesh_proto::backup::{self, BackupError};
use lvsmesh_proto::convert::decode_snapshot;
use sha2::{Digest as _, Sha256};

const SNAPSHOT: &str = ".lvsmesh.internal.v1.Snapshot";

fuzz_target!(|file: &[u8]| {
    drop(backup::decode(file));
    let Some((_, body, [])) = state::split(file) else { return };

    let covered = &file[..file.len() - 32];
    match backup::decode(&[covered, &Sha256::digest(covered)].concat()) {
        Ok(read) => {
            state::assert_round_trip(&read.state);
            let again = backup::decode(&backup::encode(read.header, &read.state));
            assert!(again.expect("a written file decodes").state == read.state);
        }
        Err(BackupError::Checksum) => panic!("a correct checksum is refused"),
        // Snapshots in the Raft log have no header.
        Err(_) => decode_snapshot(body).iter().for_each(state::assert_round_trip),
    }
});

fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
    let mut mutator = protobuf::Mutator::new(seed);
    let Some((header, body, _)) = state::split(&data[..size]).filter(|_| mutator.below(8) != 0)
    else {
        return fuzzer_mutate(data, size, max_size);
    };
    mutator.learn(SNAPSHOT, body);
    let body = mutator.mutate(SNAPSHOT, body);
    let length = (body.len() as u64).to_be_bytes();
    let file = [&data[..24], &length, header, &body, &[0; 32]].concat();
    protobuf::store(&file, data, size, max_size)
});

//! Helpers to split snapshot files and to check that a state round-trips.

use lvsmesh_core::state::State;
use lvsmesh_proto::convert::{decode_snapshot, encode_snapshot};

/// Splits a snapshot file (see `proto/src/backup.rs`) into header, state and the bytes after the checksum. Verifies
/// nothing.
pub fn split(file: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (fixed, rest) = file.split_at_checked(32)?;
    let length = |bytes: &[u8]| bytes.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte));
    let (header, rest) = rest.split_at_checked(length(&fixed[20..24]))?;
    let (state, rest) = rest.split_at_checked(length(&fixed[24..32]))?;
    Some((header, state, rest.get(32..)?))
}

/// Asserts that a state can be saved and loaded without a change.
pub fn assert_round_trip(state: &State) {
    let loaded = decode_snapshot(&encode_snapshot(state)).expect("a saved state loads");
    if loaded != *state {
        let (saved, loaded) = (format!("{state:#?}"), format!("{loaded:#?}"));
        let same = saved.lines().zip(loaded.lines()).take_while(|(a, b)| a == b).count();
        let excerpt = |text: &str| {
            text.lines().skip(same.saturating_sub(12)).take(20).collect::<Vec<_>>().join("\n")
        };
        panic!(
            "a round trip changed the state from\n{}\nto\n{}",
            excerpt(&saved),
            excerpt(&loaded)
        );
    }
}

//! The promise record, which stores for the next run until when this node is bound by promises, and whether VIPs may be
//! left on its interfaces (ADR 0002 rule 7).
//!
//! The file is on a tmpfs, because it must survive the process but not a reboot. After a reboot the age of the last
//! promise is unknown, so without a record from this boot, the node does not vote for the longest promise duration.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use lvsmesh_core::lease::wire::fleet_hash;
use lvsmesh_core::time::Mono;

/// File name of the promise record in the run directory.
pub(super) const RECORD_FILE: &str = "promise";

const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// The contents of the promise record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PromiseState {
    /// Expiry of the last promise to another node or of this node's last lease, whichever is later.
    pub(super) bound_until: Mono,
    /// Whether VIPs may be on their interfaces.
    pub(super) may_hold_vips: bool,
}

/// The open promise record file.
#[derive(Debug)]
pub(super) struct PromiseRecord {
    file: File,
    boot_id: String,
    last_written_state: Option<PromiseState>,
}

impl PromiseRecord {
    /// Opens the record. Also returns its contents if they are intact and from this boot.
    pub(super) fn open(run_dir: &Path) -> io::Result<(Self, Option<PromiseState>)> {
        let boot_id = fs::read_to_string(BOOT_ID_PATH)?.trim().to_owned();
        Self::open_with_boot_id(run_dir, boot_id)
    }

    fn open_with_boot_id(
        run_dir: &Path,
        boot_id: String,
    ) -> io::Result<(Self, Option<PromiseState>)> {
        let path = run_dir.join(RECORD_FILE);
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        let mut text = String::new();
        // A file that is not valid UTF-8 counts as no record.
        let readable = io::Read::read_to_string(&mut &file, &mut text).is_ok();
        let state = if readable { parse_record(&text, &boot_id) } else { None };
        Ok((Self { file, boot_id, last_written_state: state }, state))
    }

    /// Writes `state` if it has changed. This is a single fixed-length write to a tmpfs, and takes microseconds.
    pub(super) fn store(&mut self, state: PromiseState) -> io::Result<()> {
        if self.last_written_state != Some(state) {
            self.last_written_state = None;
            match self.file.write_all_at(format_record(&self.boot_id, state).as_bytes(), 0) {
                // An empty record is safe: the next run waits for the longest promise.
                Err(error) if error.kind() == io::ErrorKind::StorageFull => self.file.set_len(0)?,
                written => written?,
            }
            self.last_written_state = Some(state);
        }
        Ok(())
    }
}

/// Formats the record as `BOOT UNTIL HOLDING CHECKSUM`. The length is constant within one boot.
fn format_record(boot_id: &str, state: PromiseState) -> String {
    let body = format!("{boot_id} {:020} {}", state.bound_until.0, u8::from(state.may_hold_vips));
    format!("{body} {:016x}\n", fleet_hash(&body))
}

fn parse_record(text: &str, boot_id: &str) -> Option<PromiseState> {
    let (body, _) = text.strip_suffix('\n')?.rsplit_once(' ')?;
    let mut fields = body.split(' ');
    let _boot = fields.next()?;
    let bound_until = Mono(fields.next()?.parse().ok()?);
    let may_hold_vips = fields.next()? == "1";
    let state = PromiseState { bound_until, may_hold_vips };
    // Formatting it again rejects another boot ID, a damaged line and a wrong checksum.
    (format_record(boot_id, state) == text).then_some(state)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_STATE: PromiseState =
        PromiseState { bound_until: Mono(123_456_789), may_hold_vips: true };

    fn open(directory: &Path, boot_id: &str) -> (PromiseRecord, Option<PromiseState>) {
        PromiseRecord::open_with_boot_id(directory, boot_id.to_owned()).unwrap()
    }

    #[test]
    fn reopened_record_returns_the_last_stored_state() {
        let directory = tempfile::tempdir().unwrap();
        let (mut record, before) = open(directory.path(), "a");
        assert_eq!(before, None);
        record.store(PromiseState { bound_until: Mono(u64::MAX), may_hold_vips: false }).unwrap();
        record.store(SAMPLE_STATE).unwrap();
        assert_eq!(open(directory.path(), "a").1, Some(SAMPLE_STATE));
    }

    #[test]
    fn record_from_another_boot_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        open(directory.path(), "a").0.store(SAMPLE_STATE).unwrap();
        assert_eq!(open(directory.path(), "b").1, None);
    }

    #[test]
    fn corrupt_or_truncated_record_is_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(RECORD_FILE);
        open(directory.path(), "a").0.store(SAMPLE_STATE).unwrap();
        let good = fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x01;
            fs::write(&path, &bad).unwrap();
            assert_eq!(open(directory.path(), "a").1, None, "byte {at}");
            fs::write(&path, &good[..at]).unwrap();
            assert_eq!(open(directory.path(), "a").1, None, "cut at {at}");
        }
        fs::write(&path, [0xff; 8]).unwrap();
        assert_eq!(open(directory.path(), "a").1, None, "not text");
    }

    #[test]
    fn record_round_trips_with_the_real_boot_id() {
        let directory = tempfile::tempdir().unwrap();
        let (mut record, _) = PromiseRecord::open(directory.path()).unwrap();
        record.store(SAMPLE_STATE).unwrap();
        assert_eq!(PromiseRecord::open(directory.path()).unwrap().1, Some(SAMPLE_STATE));
    }
}

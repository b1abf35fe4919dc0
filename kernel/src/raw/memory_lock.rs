//! Keeps a real-time thread from waiting for a page from disk, without filling memory that is never used.
#![forbid(unsafe_code)]

use std::ops::Range;

use nix::errno::Errno;
use nix::sys::mman::{MlockAllFlags, mlockall};

use super::lock_pages;

/// How much of the calling thread's stack is filled in advance, because a new page can wait for memory to be reclaimed.
const PREPARED_STACK: usize = 256 << 10;

/// Locks all current and future memory of the process, because reading a page from disk takes too long for a lease.
///
/// The program and its libraries are read at once. Other pages are locked when they are first used, so the unused part
/// of each thread's stack takes no memory.
///
/// # Errors
///
/// `EPERM` or `ENOMEM` without CAP_IPC_LOCK or a sufficient `RLIMIT_MEMLOCK`.
pub fn lock_memory() -> Result<(), Errno> {
    let everything = MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE;
    // Without the list of files, only filling every mapping keeps the program in memory.
    let Ok(maps) = std::fs::read("/proc/self/maps") else { return mlockall(everything) };
    mlockall(everything | MlockAllFlags::from_bits_retain(libc::MCL_ONFAULT))?;
    prepare_stack();
    let maps = String::from_utf8_lossy(&maps);
    maps.lines().filter_map(parse_program_mapping).try_for_each(|range| lock_pages(&range))
}

#[inline(never)]
fn prepare_stack() {
    std::hint::black_box(&mut [0_u8; PREPARED_STACK]);
}

/// Returns the addresses in a line of proc_pid_maps(5), if it describes a segment of the program or of a library: a
/// readable, private mapping of a file.
fn parse_program_mapping(line: &str) -> Option<Range<usize>> {
    let mut fields = line.split_whitespace();
    let (start, end) = fields.next()?.split_once('-')?;
    let permissions = fields.next()?;
    let path = fields.nth(3)?;
    let is_segment = permissions.starts_with('r') && permissions.ends_with('p');
    let start = usize::from_str_radix(start, 16).ok()?;
    let end = usize::from_str_radix(end, 16).ok()?;
    (is_segment && path.starts_with('/')).then_some(start..end)
}

#[cfg(test)]
#[cfg(feature = "privileged")]
mod tests {
    use super::*;

    /// Returns the size and the locked part, in KiB, of each mapping whose first line in smaps is `is_wanted`.
    fn read_sizes(is_wanted: impl Fn(&str) -> bool) -> Vec<(usize, usize)> {
        let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let lines: Vec<&str> = smaps.lines().collect();
        let mappings = lines.split_inclusive(|line| line.starts_with("VmFlags:"));
        let sizes = |mapping: &[&str]| {
            let field = |name| mapping.iter().find_map(|line| line.strip_prefix(name)).unwrap();
            let kib = |name| field(name).trim().trim_end_matches(" kB").parse().unwrap();
            assert!(field("VmFlags:").contains(" lo"), "not locked: {mapping:?}");
            (kib("Size:"), kib("Rss:"))
        };
        mappings.filter(|mapping| is_wanted(mapping[0])).map(sizes).collect()
    }

    #[test]
    fn whole_program_is_locked_but_no_unused_stack() {
        lock_memory().unwrap();

        let program = std::env::current_exe().unwrap();
        let segments = read_sizes(|line| line.ends_with(program.to_str().unwrap()));
        assert!(!segments.is_empty());
        assert!(segments.iter().all(|(size, locked)| size == locked), "{segments:?}");

        let read_own_stack = || {
            let local = 0_u8;
            let address = (&raw const local).addr();
            read_sizes(|line| {
                let bounds = line.split(['-', ' ']).map(|it| usize::from_str_radix(it, 16));
                let bounds: Vec<usize> = bounds.take(2).map(Result::unwrap).collect();
                (bounds[0]..bounds[1]).contains(&address)
            })
        };
        let thread = std::thread::Builder::new().stack_size(64 << 20).spawn(read_own_stack);
        let (size, locked) = thread.unwrap().join().unwrap()[0];
        assert!(locked < size / 8, "{locked} of {size} KiB");
    }
}

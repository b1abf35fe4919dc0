//! Runs a program from the host or from a newer Debian release.

use std::env::consts::ARCH;
use std::process::Command;

/// The Debian installation that a peer's binary comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Debian {
    Host,
    /// Debian 13, as unpacked by `tests/install trixie`.
    Trixie,
}

impl Debian {
    pub(super) fn command(self, path: &str) -> Command {
        if self == Self::Host {
            return Command::new(path);
        }
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/peers/trixie");
        // FRR 10 keeps state at fixed paths, so each process gets private mounts there.
        let script = format!(
            r#"for it in /var/lib/frr /run/frr; do mkdir -p $it; mount -t tmpfs t $it; done
            lib=$0/usr/lib/{ARCH}-linux-gnu; exec "$lib"/ld-linux-* --library-path "$lib:$lib/frr" "$0{path}" "$@""#
        );
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script, root]);
        command
    }
}

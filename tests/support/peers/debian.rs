//! Programs of the host, or of a newer Debian.

use std::env::consts::ARCH;
use std::process::Command;

/// Whose package a peer is from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Debian {
    /// This machine's.
    Host,
    /// Debian 13's, as `tests/install trixie` unpacks it.
    Trixie,
}

impl Debian {
    pub(super) fn command(self, path: &str) -> Command {
        if self == Self::Host {
            return Command::new(path);
        }
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/peers/trixie");
        // FRR 10 keeps state in fixed places, which each process gets for itself.
        let script = format!(
            r#"for it in /var/lib/frr /run/frr; do mkdir -p $it; mount -t tmpfs t $it; done
            lib=$0/usr/lib/{ARCH}-linux-gnu; exec "$lib"/ld-linux-* --library-path "$lib:$lib/frr" "$0{path}" "$@""#
        );
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", &script, root]);
        command
    }
}

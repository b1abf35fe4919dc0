//! Compiles the `.proto` files, and finds out which commit is being built.

use std::path::{Path, PathBuf};
use std::process::Command;

use protox::prost::Message as _;

fn main() -> std::io::Result<()> {
    println!("cargo::rustc-env=LVSMESH_COMMIT={}", commit());
    println!("cargo::rerun-if-changed=lvsmesh");
    let files = [
        "lvsmesh/v1/desired.proto",
        "lvsmesh/v1/control.proto",
        "lvsmesh/internal/v1/log.proto",
        "lvsmesh/internal/v1/peer.proto",
    ];
    let descriptors =
        PathBuf::from(std::env::var_os("OUT_DIR").unwrap_or_default()).join("descriptors.bin");
    let compiled = protox::compile(files, ["."]).map_err(std::io::Error::other)?;
    std::fs::write(descriptors, compiled.encode_to_vec())?;
    tonic_prost_build::configure().compile_fds(compiled)
}

/// `LVSMESH_COMMIT` if it is set, as for a build from a source archive; else that of the checkout; else `unknown`.
fn commit() -> String {
    println!("cargo::rerun-if-env-changed=LVSMESH_COMMIT");
    let given = std::env::var("LVSMESH_COMMIT").ok().filter(|commit| !commit.is_empty());
    given.or_else(checked_out).unwrap_or_else(|| "unknown".to_owned())
}

fn checked_out() -> Option<String> {
    // An archive may have been unpacked inside another repository.
    if !Path::new("../.git").exists() {
        return None;
    }
    for file in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", file])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "--short=7", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

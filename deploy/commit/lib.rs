//! Embeds the git commit in a program.
//!
//! With a build script, each commit would recompile the script's whole package and all that depends on it. With this
//! macro it recompiles only the crate that calls the macro, so call it only in a `main.rs`.

use std::path::Path;
use std::process::Command;

use proc_macro::TokenStream;

/// Expands to the commit as a `&str`: `LVSMESH_COMMIT` if set, else the checkout's commit, else `unknown`.
#[proc_macro]
pub fn commit(_input: TokenStream) -> TokenStream {
    let from_env = std::env::var("LVSMESH_COMMIT").ok().filter(|commit| !commit.is_empty());
    // Cargo recompiles the caller when a variable or a file that it has read changes.
    let mut inputs = r#"const _: Option<&str> = option_env!("LVSMESH_COMMIT");"#.to_owned();
    let commit = from_env.or_else(|| {
        let directory = git_rev_parse(&["--absolute-git-dir"])?;
        for file in ["HEAD", "logs/HEAD"].map(|name| format!("{directory}/{name}")) {
            if Path::new(&file).exists() {
                inputs += &format!("const _: &[u8] = include_bytes!({file:?});");
            }
        }
        git_rev_parse(&["--short=7", "HEAD"])
    });
    let commit = commit.as_deref().unwrap_or("unknown");
    format!("{{ {inputs} {commit:?} }}").parse().expect("the expansion is valid Rust")
}

fn git_rev_parse(arguments: &[&str]) -> Option<String> {
    // An explicit directory, because a source archive may have been unpacked inside another repository.
    let repository = Path::new(&std::env::var_os("CARGO_MANIFEST_DIR")?).join("../.git");
    let mut git = Command::new("git");
    let output = git.env("GIT_DIR", repository).arg("rev-parse").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

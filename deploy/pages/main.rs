//! Generates documentation from the programs' own definitions. A separate binary, so that `lvs-agent` and `lvsctl` need
//! not link the generators.

mod man;
mod reference;
mod schema;
mod sysctls;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use clap::{CommandFactory as _, Parser};
use lvsmesh_agent::arguments::Arguments;
use lvsmesh_agent::config;

/// Write a package's manual pages, shell completions, `agent.toml` and JSON Schema.
#[derive(Parser)]
struct Options {
    /// Write the generated files of the source tree instead.
    #[arg(long)]
    reference: bool,
    /// The output directory; it is created if missing.
    directory: PathBuf,
}

fn main() -> io::Result<()> {
    let Options { reference, directory } = Options::parse();
    if reference {
        return write_reference(&directory);
    }
    man::write_man_pages_and_completions(&directory)?;
    fs::write(directory.join("document.schema.json"), schema::render_schema())?;
    fs::write(directory.join("agent.toml"), config::template())
}

fn write_reference(root: &Path) -> io::Result<()> {
    let pages = [
        (
            "lvsctl.md",
            include_str!("prefaces/lvsctl.txt"),
            reference::render_command_reference(&lvsmesh_ctl::usage()),
        ),
        (
            "lvs-agent.md",
            include_str!("prefaces/lvs-agent.txt"),
            reference::render_command_reference(&Arguments::command()),
        ),
        (
            "document.md",
            include_str!("prefaces/document.txt"),
            reference::render_document_reference(),
        ),
    ];
    // Committed, so that `deploy/package` need not compile the workspace a second time.
    let generated = root.join("deploy/generated");
    if generated.exists() {
        fs::remove_dir_all(&generated)?;
    }
    man::write_man_pages_and_completions(&generated)?;
    fs::write(generated.join("agent.toml"), config::template())?;

    let directory = root.join("docs/reference");
    fs::create_dir_all(&directory)?;
    for (name, preface, body) in pages {
        fs::write(directory.join(name), reference::render_page(preface, &body))?;
    }
    update_sysctl_table(&directory.join("sysctls.md"))?;
    fs::write(directory.join("document.schema.json"), schema::render_schema())
}

fn update_sysctl_table(path: &Path) -> io::Result<()> {
    let failure =
        |cause: String| io::Error::other(format!("cannot update {}: {cause}", path.display()));
    let page = fs::read_to_string(path).map_err(|error| failure(error.to_string()))?;
    let page = sysctls::replace_table(&page)
        .ok_or_else(|| failure("a marker of the generated table is missing".to_owned()))?;
    fs::write(path, page)
}

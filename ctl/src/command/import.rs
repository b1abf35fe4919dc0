//! `lvsctl import`: files are read here; what they say is read in `interchange`.

mod files;

use std::path::PathBuf;

use lvsmesh_common::tree::Tree;
use lvsmesh_core::document;
use lvsmesh_proto::v1;

use crate::client::Repeat;
use crate::completion_argument_kinds;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, Format, present, yaml};
use lvsmesh_interop::import;
use lvsmesh_interop::import::build_document::ImportSettings;
use lvsmesh_interop::import::keepalived::{Source, Text};

use files::Disk;

/// Convert a keepalived or ipvsadm configuration, or a live IPVS table, to a document.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Import {
    /// Convert keepalived.conf of any version. The files of several directors are merged into one document.
    Keepalived(Keepalived),
    /// Convert the output of `ipvsadm -Sn`, or a script that calls ipvsadm.
    Ipvsadm {
        /// The rules; `-` reads them from standard input.
        #[arg(value_name = "FILE")]
        file: PathBuf,

        #[command(flatten)]
        given: ImportOptions,
    },
    /// Convert a node's live IPVS table.
    Kernel {
        /// The node's name.
        #[arg(long, value_name = "NAME", add = completion_argument_kinds::Names::Nodes)]
        node: String,

        #[command(flatten)]
        given: ImportOptions,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Keepalived {
    /// A director's configuration; `-` reads standard input. With several files, each director is named after its router_id, if that is unique.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,

    /// A director's node name and its configuration. May be repeated.
    #[arg(long, value_name = "NAME=FILE", value_parser = named_file)]
    node: Vec<(String, PathBuf)>,

    /// keepalived's --config-id, which selects lines that begin with `@`. Default: the name in --node.
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Write the document, the report and each director's agent.toml to this directory. Existing files are not overwritten.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,

    #[command(flatten)]
    given: ImportOptions,
}

/// What every import needs to be told.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ImportOptions {
    /// The fleet's name, as given to `lvs-agent init`.
    #[arg(long, value_name = "NAME", default_value = "imported")]
    fleet: String,

    /// The directors' interface for addresses that are in no VRRP instance. Without it, their services are skipped. Required for IPVS tables.
    #[arg(long, value_name = "NAME")]
    vip_interface: Option<String>,

    /// VRID of the VIP group for those addresses. Default: the lowest free one.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    vip_vrid: Option<u8>,

    /// Write the report to this file instead of standard error; as JSON if the name ends in `.json`.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,

    /// Exit with 3 if anything is not imported, or if the holder, a health check result or a script call would differ.
    #[arg(long)]
    strict: bool,
}

fn named_file(text: &str) -> Result<(String, PathBuf), String> {
    match text.split_once('=') {
        Some((name, file)) if lvsmesh_core::model::text::is_name(name) && !file.is_empty() => {
            Ok((name.to_owned(), file.into()))
        }
        Some(_) | None => Err(format!(
            "invalid `{text}`: expected NAME=FILE with a name of a-z, 0-9 and `-`, such as lvs-1=keepalived.conf"
        )),
    }
}

impl Import {
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        match self {
            Self::Keepalived(arguments) => keepalived(options.chosen(), &arguments),
            Self::Ipvsadm { file, given } => {
                needs_interface(&given)?;
                let names = names(&given)?;
                let Text { name, text, .. } = files::read(&file)?;
                print(options.chosen(), import::ipvsadm::import(&name, &text, &names), &given)
            }
            Self::Kernel { node, given } => {
                needs_interface(&given)?;
                let names = names(&given)?;
                let request = v1::ListIpvsRequest { node };
                let answer = options
                    .client()?
                    .call(Repeat::Freely, request, async |control, request| {
                        control.list_ipvs(request).await
                    })
                    .await?;
                print(options.chosen(), import::live_ipvs_table::import(&answer, &names), &given)
            }
        }
    }
}

fn keepalived(format: Option<Format>, import: &Keepalived) -> Result<Done, Failure> {
    let named = import.node.iter().map(|(name, file)| (Some(name.clone()), file));
    let nameless = import.files.iter().map(|file| (None, file));
    let mut sources = Vec::new();
    for (name, file) in named.chain(nameless) {
        sources.push(Source { name, text: files::read(file)? });
    }
    if sources.is_empty() {
        return Err(Failure::usage("no input: specify a keepalived.conf, or --node NAME=FILE"));
    }
    let names = names(&import.given)?;
    let mut made = import::keepalived::import(&sources, &Disk, import.id.as_deref(), &names);
    let Some(directory) = import.out.as_ref().filter(|_| !made.document.vips.is_empty()) else {
        if made.agents.iter().any(|(_, file)| file.is_needed()) && import.out.is_none() {
            let why = "scripts and tracking need an `agent.toml` on each director: import with --out DIR to generate them";
            made.report.prepend_differences(vec![why.to_owned()]);
        }
        return print(format, made, &import.given);
    };
    let mut written = vec![
        (
            PathBuf::from(format!("{}.yaml", names.fleet)),
            yaml(&Tree(&document::encode(&made.document)))?,
        ),
        ("report.txt".into(), made.report.text()),
    ];
    for (name, file) in &made.agents {
        let text = file.text().map_err(|error| Failure::new(Exit::Failed, error.to_string()))?;
        written.push((PathBuf::from(name).join("agent.toml"), text));
    }
    let text = files::write_new(directory, &written)?;
    Ok(Done { text, ..print(format, made, &import.given)? })
}

/// A table says nothing about interfaces.
fn needs_interface(given: &ImportOptions) -> Result<(), Failure> {
    if given.vip_interface.is_some() {
        return Ok(());
    }
    Err(Failure::usage("an IPVS table does not record the interface of its VIPs")
        .hint("specify the directors' interface: --vip-interface eth0"))
}

fn names(given: &ImportOptions) -> Result<ImportSettings, Failure> {
    if !lvsmesh_core::model::text::is_name(&given.fleet) {
        let fleet = &given.fleet;
        return Err(Failure::usage(format!("--fleet: `{fleet}` is not a valid name"))
            .hint("use 1 to 63 characters of a-z, 0-9 and `-`"));
    }
    Ok(ImportSettings {
        fleet: given.fleet.clone(),
        interface: given.vip_interface.clone(),
        vrid: given.vip_vrid,
    })
}

/// The document to standard output, the report to standard error or its file. A document without a VIP group is none: whoever applies it empties
/// a fleet.
fn print(
    format: Option<Format>,
    made: import::Import,
    given: &ImportOptions,
) -> Result<Done, Failure> {
    let import::Import { document, report, .. } = made;
    let tree = document::encode(&document);
    let text = match format {
        None | Some(Format::Table | Format::Wide | Format::Yaml) => yaml(&Tree(&tree))?,
        Some(Format::Json) => present(Format::Json, &Tree(&tree), String::new)?,
    };
    let complaint = match &given.report {
        None => report.text(),
        Some(file) => {
            let json = file.extension().is_some_and(|extension| extension == "json");
            let report = if json {
                present(Format::Json, &report.json(), String::new)?
            } else {
                report.text()
            };
            std::fs::write(file, report).map_err(|error| {
                Failure::new(Exit::Failed, format!("cannot write {}: {error}", file.display()))
            })?;
            String::new()
        }
    };
    let exit = if given.strict && (report.has_loss() || report.differs) {
        Exit::Pending
    } else {
        Exit::Done
    };
    if document.vips.is_empty() {
        let exit = if exit == Exit::Done { Exit::Failed } else { exit };
        let mut failure = Failure::new(exit, "the input contains nothing that can be imported");
        failure.details.extend(report.reason());
        let complaint = complaint + &failure.render();
        return Ok(Done { text: String::new(), complaint, exit });
    }
    Ok(Done { text, complaint, exit })
}

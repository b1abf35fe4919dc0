//! `lvsctl import`. This module reads the files, and `lvsmesh_interop` parses them.

mod files;
mod local_scripts;

use std::net::IpAddr;
use std::path::PathBuf;

use lvsmesh_common::tree::Tree;
use lvsmesh_core::document;

use super::strictness::Strictness;
use crate::completion_argument_kinds;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, to_json, to_yaml};
use crate::render::abridged;
use lvsmesh_interop::import;
use lvsmesh_interop::import::build_document::ImportSettings;
use lvsmesh_interop::import::keepalived::{Source, Text};

use files::LocalFiles;

/// Maximum number of errors that are listed below the report.
const MAX_SHOWN_ERRORS: usize = 10;

const TRIAL_REMARK: &str = "applying this document lets the fleet change kernels and claim the VIPs; \
    to only watch a setup that serves clients, import with --trial";

const VIP_PLACEMENT_HINT: &str = "specify the directors' interface: --vip-interface eth0; \
    for VIPs that BGP announces, use --vip-routed";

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
        import_options: ImportOptions,
    },
    /// Convert a node's live IPVS table.
    Kernel {
        /// The node's name.
        #[arg(long, value_name = "NAME", add = completion_argument_kinds::Names::Nodes)]
        node: String,

        #[command(flatten)]
        import_options: ImportOptions,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct Keepalived {
    /// A director's configuration; `-` reads standard input. With several files, each director is named after its router_id, if that is unique.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,

    /// A director's node name and its configuration. May be repeated.
    #[arg(long, value_name = "NAME=FILE", value_parser = parse_node_file)]
    node: Vec<(String, PathBuf)>,

    /// keepalived's --config-id, which selects lines that begin with `@`. Default: the name in --node.
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Write the document, the report and each director's agent.toml to this directory. Existing files are not overwritten.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,

    #[command(flatten)]
    import_options: ImportOptions,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct ImportOptions {
    /// The fleet's name, as given to `lvs-agent init`.
    #[arg(long, value_name = "NAME", default_value = "imported")]
    fleet: String,

    /// The directors' interface for addresses that are in no VRRP instance. Their services, and all IPVS tables,
    /// need this or --vip-routed.
    #[arg(long, value_name = "NAME")]
    vip_interface: Option<String>,

    /// VRID of the VIP group for those addresses. Default: the lowest free one.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..))]
    vip_vrid: Option<u8>,

    /// Put those addresses in a routed VIP group, which every director announces by BGP.
    #[arg(long, conflicts_with_all = ["vip_interface", "vip_vrid"])]
    vip_routed: bool,

    /// A further such address that the input does not name, as for a fwmark service. May be repeated.
    #[arg(long, value_name = "ADDRESS")]
    vip_address: Vec<IpAddr>,

    /// Put every VIP group on trial: the fleet then runs its health checks and previews the takeover, but changes
    /// nothing.
    #[arg(long)]
    trial: bool,

    /// Write the report to this file instead of standard error; as JSON if the name ends in `.json`.
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,

    #[command(flatten)]
    strictness: Strictness,
}

impl ImportOptions {
    /// Whether the options say what kind of VIP group gets the addresses that are in no VRRP instance.
    const fn has_vip_placement(&self) -> bool {
        self.vip_interface.is_some() || self.vip_routed
    }

    /// Puts the groups on trial if that was requested, and otherwise mentions the option in the report.
    fn apply_trial(&self, mut imported: import::Import) -> import::Import {
        if self.trial {
            imported.document.vips.iter_mut().for_each(|vip| vip.trial = true);
        } else if !imported.document.vips.is_empty() {
            imported.report.remark(TRIAL_REMARK);
        }
        imported
    }
}

fn parse_node_file(text: &str) -> Result<(String, PathBuf), String> {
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
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let format = options.format();
        match self {
            Self::Keepalived(arguments) => import_keepalived(format, &arguments),
            Self::Ipvsadm { file, import_options } => {
                require_vip_interface(&import_options)?;
                let names = validated_import_settings(&import_options)?;
                let Text { name, text, .. } = files::read(&file)?;
                let imported = import::ipvsadm::import(&name, &text, &names);
                render_import(format, import_options.apply_trial(imported), &import_options)
            }
            Self::Kernel { node, import_options } => {
                require_vip_interface(&import_options)?;
                let names = validated_import_settings(&import_options)?;
                let response = options.client()?.fetch_ipvs_table(node).await?;
                let imported = import::live_ipvs_table::import(&response, &names);
                render_import(format, import_options.apply_trial(imported), &import_options)
            }
        }
    }
}

fn import_keepalived(format: Format, import: &Keepalived) -> Result<Outcome, Failure> {
    let named = import.node.iter().map(|(name, file)| (Some(name.clone()), file));
    let nameless = import.files.iter().map(|file| (None, file));
    let mut sources = Vec::new();
    for (name, file) in named.chain(nameless) {
        sources.push(Source { name, text: files::read(file)? });
    }
    if sources.is_empty() {
        return Err(Failure::usage("no input: specify a keepalived.conf, or --node NAME=FILE"));
    }
    let names = validated_import_settings(&import.import_options)?;
    let imported = import::keepalived::import(&sources, &LocalFiles, import.id.as_deref(), &names);
    let mut imported = import.import_options.apply_trial(imported);
    local_scripts::report_refusals(&mut imported);
    let Some(directory) = import.out.as_ref().filter(|_| !imported.document.vips.is_empty()) else {
        if imported.agents.iter().any(|(_, file)| file.is_needed()) && import.out.is_none() {
            let reason = "scripts, tracking and `bindto` need an `agent.toml` on each director: \
                          import with --out DIR to generate them";
            imported.report.prepend_behaviour_differences(vec![reason.to_owned()]);
        }
        return render_import(format, imported, &import.import_options);
    };
    let yaml = to_yaml(&Tree(&document::encode(&imported.document)))?;
    let yaml_path = PathBuf::from(format!("{}.yaml", names.fleet));
    let mut outputs = vec![(yaml_path, yaml), ("report.txt".into(), imported.report.text())];
    for (name, file) in &imported.agents {
        let text = file.text().map_err(|error| Failure::failed(error.to_string()))?;
        outputs.push((PathBuf::from(name).join("agent.toml"), text));
    }
    let stdout = files::write_new_files(directory, &outputs)?;
    Ok(Outcome { stdout, ..render_import(format, imported, &import.import_options)? })
}

/// Requires `--vip-interface` or `--vip-routed`, because an IPVS table does not record interfaces.
fn require_vip_interface(import_options: &ImportOptions) -> Result<(), Failure> {
    if import_options.has_vip_placement() {
        return Ok(());
    }
    Err(Failure::usage("an IPVS table does not record the interface of its VIPs")
        .with_hint(VIP_PLACEMENT_HINT))
}

fn validated_import_settings(import_options: &ImportOptions) -> Result<ImportSettings, Failure> {
    if !lvsmesh_core::model::text::is_name(&import_options.fleet) {
        let fleet = &import_options.fleet;
        return Err(Failure::usage(format!("--fleet: `{fleet}` is not a valid name"))
            .with_hint("use 1 to 63 characters of a-z, 0-9 and `-`"));
    }
    if !import_options.vip_address.is_empty() && !import_options.has_vip_placement() {
        return Err(Failure::usage("--vip-address needs --vip-interface or --vip-routed")
            .with_hint(VIP_PLACEMENT_HINT));
    }
    Ok(ImportSettings {
        fleet: import_options.fleet.clone(),
        interface: import_options.vip_interface.clone(),
        vrid: import_options.vip_vrid,
        routed: import_options.vip_routed,
        addresses: import_options.vip_address.clone(),
    })
}

/// Renders the document for standard output, and the report for standard error or the `--report` file. A document
/// without a VIP group is an error, because applying it would empty a fleet. One that lacks a service is an error too,
/// but is printed.
fn render_import(
    format: Format,
    imported: import::Import,
    import_options: &ImportOptions,
) -> Result<Outcome, Failure> {
    let import::Import { document, report, .. } = imported;
    let tree = document::encode(&document);
    let stdout = match format {
        Format::Table | Format::Wide | Format::Yaml => to_yaml(&Tree(&tree))?,
        Format::Json => to_json(&Tree(&tree))?,
    };
    let stderr = match &import_options.report {
        None => report.text(),
        Some(file) => {
            let is_json = file.extension().is_some_and(|extension| extension == "json");
            let report = if is_json { to_json(&report.json())? } else { report.text() };
            std::fs::write(file, report).map_err(|error| {
                Failure::failed(format!("cannot write {}: {error}", file.display()))
            })?;
            String::new()
        }
    };
    let inexact = import_options
        .strictness
        .failure("the import is inexact: the report begins with what is lost or would differ")
        .filter(|_| report.has_loss() || report.differs);
    let (stdout, message) = match (document.vips.is_empty(), report.errors.is_empty()) {
        (false, true) => {
            let exit_code = inexact.as_ref().map_or(Exit::Success, |it| it.exit_code);
            let stderr = stderr + &inexact.map_or_default(|it| it.render());
            return Ok(Outcome { stdout, stderr, exit_code });
        }
        (false, false) => (stdout, "the document is incomplete"),
        (true, _) => (String::new(), "the input contains nothing that can be imported"),
    };
    let mut failure =
        Failure::failed(message).with_details(abridged(&report.errors, MAX_SHOWN_ERRORS));
    if report.errors.is_empty() {
        failure.details.extend(report.reason());
    }
    Ok(Outcome { stdout, stderr: stderr + &failure.render(), exit_code: failure.exit_code })
}

//! `lvsctl`, the operator's CLI. A command calls an agent over gRPC and renders the response.
//!
//! ```text
//!   args ─▶ command/* ─▶ options, config ─▶ client ══ gRPC ══ any agent
//!            ▲   └─▶ render ─▶ output ─▶ stdout        error ─▶ stderr, exit code
//!            └── manifest: document files;  lvsmesh_interop: other programs' files;  completion: Tab key
//! ```
//!
//! Data goes to standard output, and everything else to standard error. Table layouts may change. `-o json` is stable,
//! and uses the field names of the `.proto` files.

mod args;
mod client;
mod command;
mod completion;
mod completion_argument_kinds;
mod completion_shells;
mod config;
mod error;
mod manifest;
mod options;
mod output;
mod private_file;
mod quorum_refusal;
mod render;
mod telemetry;
mod tls;

use std::process::ExitCode;

use clap::CommandFactory as _;
use tracing::Instrument as _;

use crate::args::Args;
use crate::error::Failure;
use crate::output::Outcome;

pub use crate::completion_shells::Shell;

use lvsmesh_proto::v1::{NodeStatus, StatusResponse, WatchTrafficResponse};

/// Returns the output of `lvsctl status`, or with `wide` that of `lvsctl status -o wide`.
#[must_use]
pub fn render_status(status: &StatusResponse, wide: bool) -> String {
    render::status::render_status(status, wide)
}

/// Returns the output of `lvsctl top --once` without traffic.
#[must_use]
pub fn render_top(status: &StatusResponse) -> String {
    let sample = WatchTrafficResponse { status: Some(status.clone()), ..Default::default() };
    render::top::render_plain_text(&sample)
}

/// Returns the output of `lvsctl explain` for the first VIP group, with a default document.
#[must_use]
pub fn explain_first_vip(status: &StatusResponse) -> String {
    let document = lvsmesh_core::model::Document::default();
    render::explain_vip::VipExplanation::new(&document, status, &status.vips[0], None).render()
}

/// Returns the output of `lvsctl node describe`.
#[must_use]
pub fn render_node(status: &StatusResponse, node: &NodeStatus) -> String {
    render::node_description::render(status, node)
}

/// Returns the clap command definition, from which the manual is generated.
#[must_use]
pub fn usage() -> clap::Command {
    Args::command()
}

/// Runs `lvsctl` with the process's arguments.
pub fn main() -> ExitCode {
    if let Some(exit_code) = completion::handle_completion_request(Args::command) {
        return exit_code;
    }
    let (args, name) = match Args::parse_with_subcommand_name(std::env::args_os()) {
        Ok(parsed) => parsed,
        Err(error) => {
            // clap prints help to stdout and errors to stderr. A closed pipe is ignored.
            drop(error.print());
            if let Some(command) =
                args::translate_kubectl_command(std::env::args_os()).filter(|_| error.use_stderr())
            {
                output::print_stderr(&format!("hint: use `lvsctl {command}`"));
            }
            return ExitCode::from(if error.use_stderr() { 2 } else { 0 });
        }
    };
    lvsmesh_common::tls::install_crypto_provider();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(run(args, &name)),
        Err(error) => Err(Failure::failed(format!("cannot start: {error}"))),
    };
    ExitCode::from(print_result(result))
}

async fn run(args: Args, name: &str) -> Result<Outcome, Failure> {
    // The variables may be meant for another program.
    let telemetry = telemetry::start()
        .inspect_err(|failure| output::print_stderr(&format!("warning: {}", failure.message)))
        .unwrap_or_default();
    let span =
        tracing::info_span!("lvsctl", otel.name = format!("lvsctl {name}"), otel.kind = "client");
    telemetry.set_span_parent(&span);
    let result = async {
        let result = match args.command.run(&args.options).await {
            Ok(done) => args.options.apply_jsonpath(done),
            Err(failure) => Err(quorum_refusal::explain(failure, &args.options).await),
        };
        if let Err(failure) = &result {
            tracing::error!(exit = failure.exit_code.code(), "{}", failure.message);
        }
        result
    }
    .instrument(span)
    .await;
    telemetry.shut_down().await;
    result
}

/// Prints the outcome or the failure, and returns the exit code.
fn print_result(result: Result<Outcome, Failure>) -> u8 {
    let (stdout, stderr, exit) = match result {
        Ok(Outcome { stdout, stderr, exit_code }) => (stdout, stderr, exit_code),
        Err(failure) => (String::new(), failure.render(), failure.exit_code),
    };
    let printed = output::write_stdout(&stdout);
    stderr.lines().for_each(output::print_stderr);
    match printed {
        Err(failure) => {
            failure.render().lines().for_each(output::print_stderr);
            failure.exit_code.code()
        }
        // A closed pipe, as in `lvsctl status | head -1`, is not an error.
        Ok(_) => exit.code(),
    }
}

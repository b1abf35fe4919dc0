//! The operator's tool: a command becomes one call to an agent, and the answer becomes text.
//!
//! ```text
//!   args ─▶ command/* ─▶ options, config ─▶ client ══ gRPC ══ any agent
//!            ▲   └─▶ render ─▶ output ─▶ stdout        error ─▶ stderr, exit code
//!            └── manifest: a document's file;  interchange: other programs' files;  completion: what the Tab key offers
//! ```
//!
//! Data goes to standard output, everything else to standard error. What a table looks like may change; `-o json` is a promise: its names
//! are those of the `.proto` files.
//!
//! # Stability
//!
//! This crate is internal to lvsmesh; the supported API is gRPC (`docs/reference/grpc.md`). Released paths, signatures,
//! fields and variants stay, but structs and enums may gain members. New items in an `internal` module may change.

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
mod render;
mod telemetry;
mod tls;

use std::process::ExitCode;

use clap::CommandFactory as _;
use tracing::Instrument as _;

use crate::args::Args;
use crate::error::{Exit, Failure};
use crate::output::Done;

pub use crate::completion_shells::Shell;

/// The command line, of which the manual is made.
#[must_use]
pub fn usage() -> clap::Command {
    Args::command()
}

/// Runs the command that the arguments name.
#[must_use]
pub fn main() -> ExitCode {
    if let Some(answered) = completion::answer(Args::command) {
        return answered;
    }
    let (args, name) = match Args::read(std::env::args_os()) {
        Ok(read) => read,
        Err(error) => {
            // Help goes to stdout, complaints to stderr; a reader that has left has seen enough.
            drop(error.print());
            if let Some(command) = args::instead(std::env::args_os()).filter(|_| error.use_stderr())
            {
                output::tell(&format!("hint: use `lvsctl {command}`"));
            }
            return ExitCode::from(if error.use_stderr() { 2 } else { 0 });
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = match runtime {
        Ok(runtime) => runtime.block_on(run(args, &name)),
        Err(error) => Err(Failure::new(Exit::Failed, format!("cannot start: {error}"))),
    };
    ExitCode::from(finish(result))
}

async fn run(args: Args, name: &str) -> Result<Done, Failure> {
    let telemetry = telemetry::start()?;
    let span =
        tracing::info_span!("lvsctl", otel.name = format!("lvsctl {name}"), otel.kind = "client");
    telemetry.adopt(&span);
    let result = async {
        let result = args.command.run(&args.options).await;
        let result = result.and_then(|done| args.options.pick(done));
        if let Err(failure) = &result {
            tracing::error!(exit = failure.exit.code(), "{}", failure.message);
        }
        result
    }
    .instrument(span)
    .await;
    telemetry.shut_down().await;
    result
}

/// Prints the answer or the failure, and gives the exit code.
fn finish(result: Result<Done, Failure>) -> u8 {
    let (text, complaint, exit) = match result {
        Ok(Done { text, complaint, exit }) => (text, complaint, exit),
        Err(failure) => (String::new(), failure.render(), failure.exit),
    };
    let printed = output::write(&text);
    complaint.lines().for_each(output::tell);
    match printed {
        Err(failure) => {
            failure.render().lines().for_each(output::tell);
            failure.exit.code()
        }
        // `lvsctl status | head -1` has done what it was asked to.
        Ok(_) => exit.code(),
    }
}

//! `lvs-agent`: the per-machine daemon, and the commands to create, join and leave a fleet.

use std::error::Error;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser as _;
use lvsmesh_agent::app::UnitRequest;
use lvsmesh_agent::app::forgotten::{self, Ending};
use lvsmesh_agent::app::{StartError, keys_needing_restart, start_agent};
use lvsmesh_agent::arguments::{Arguments, Command, Common, Recover};
use lvsmesh_agent::config::{self, Config};
use lvsmesh_agent::node::identity::{Identity, IdentityError};
use lvsmesh_agent::node::sandbox_paths;
use lvsmesh_agent::pki::join_token::JoinToken;
use lvsmesh_agent::setup::bootstrap::Started;
use lvsmesh_agent::setup::doctor::Examined;
use lvsmesh_agent::setup::machine_config::{Machine, MachineError, MachineOptions, lock};
use lvsmesh_agent::setup::tracked_processes::warn_of_missing_processes;
use lvsmesh_agent::setup::{ConfigEdit, SharedOptions, instructions_after_init, join};
use lvsmesh_agent::setup::{bootstrap, doctor, enrol, leave, recover};
use lvsmesh_agent::telemetry::{Telemetry, stderr};
use lvsmesh_agent::{app, crash_guard, scripts};
use lvsmesh_common::consent;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::model::Role;
use lvsmesh_proto::v1::ExamineResponse;
use tokio::signal::unix::{SignalKind, signal};
use tracing_appender::non_blocking::WorkerGuard;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

/// Tokio worker threads on a real server. One per core wastes memory on a large machine. With two, one can run while
/// the other waits for the disk.
const REAL_SERVER_WORKERS: usize = 2;
/// The most worker threads on a director. More only cost memory, which `beat.realtime` also locks.
const MAX_DIRECTOR_WORKERS: usize = 4;

/// Time for blocking threads to end before the process exits. One that reads a hung file system never does.
const THREAD_EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// An error message and an optional hint on how to fix it.
struct Failure {
    error: String,
    hint: Option<String>,
}

fn map_error_with_hint<E: Error>(
    hint: impl FnOnce(&E) -> Option<String>,
) -> impl FnOnce(E) -> Failure {
    move |error| Failure { error: chain(&error), hint: hint(&error) }
}

fn without_hint(error: impl Error) -> Failure {
    Failure { error: chain(&error), hint: None }
}

fn load_config(path: &Path) -> Result<Config, Failure> {
    Config::load(path).map_err(map_error_with_hint(config::ConfigError::hint))
}

fn main() -> ExitCode {
    lvsmesh_proto::version::set_commit(lvsmesh_commit::commit!());
    let arguments = Arguments::parse();
    if arguments.print_default_config {
        // Ignore a closed pipe.
        drop(io::stdout().write_all(config::DEFAULT.as_bytes()));
        return ExitCode::SUCCESS;
    }
    let outcome = match arguments.command {
        None => Ok(()),
        Some(Command::Guard { run_dir }) => {
            // The guard waits for signals that no other thread may receive, so it starts no runtime or exporter.
            let _log_guard = init_stderr_log();
            crash_guard::main(&run_dir).map_err(without_hint)
        }
        Some(Command::Scripts { config }) => run_scripts(&config),
        Some(Command::CheckScripts { config }) => check_scripts(&config),
        Some(Command::CheckConfig { config, reload_from }) => {
            check_config(&config, reload_from.as_deref())
        }
        Some(Command::Reload { config }) => send_to_agent(&config, UnitRequest::Reload),
        Some(Command::HandOver { config }) => send_to_agent(&config, UnitRequest::HandOver),
        Some(Command::InFleet { common, or_joining }) => check_in_fleet(&common.config, or_joining),
        Some(Command::Doctor { machine, config }) => run_doctor(&config, &machine),
        Some(command) => run_in_runtime(command),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure { error, hint }) => {
            let mut text = format!("error: {error}\n");
            if let Some(hint) = hint {
                text.push_str(&format!("\nhint: {hint}\n"));
            }
            drop(io::stderr().write_all(text.as_bytes()));
            ExitCode::FAILURE
        }
    }
}

fn block_on<T>(task: impl Future<Output = T>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    Ok(runtime.map_err(without_hint)?.block_on(task))
}

fn run_scripts(config: &Path) -> Result<(), Failure> {
    let _log_guard = init_stderr_log();
    // SIGTERM must drop the tasks, which kills health check scripts and keeps the pipes of notify scripts open.
    block_on(async {
        let mut terminate = signal(SignalKind::terminate()).map_err(without_hint)?;
        tokio::select! {
            served = scripts::serve(config) => served.map_err(without_hint),
            _ = terminate.recv() => Ok(()),
        }
    })?
}

fn send_to_agent(path: &Path, request: UnitRequest) -> Result<(), Failure> {
    let config = load_config(path)?;
    block_on(request.send(&config.run_dir))?.map_err(|error| Failure { error, hint: None })
}

fn check_config(path: &Path, reload_from: Option<&Path>) -> Result<(), Failure> {
    Config::load_with_placeholders(path).map_err(map_error_with_hint(config::ConfigError::hint))?;
    // Until `init` or `join`, the file may lack the keys that they add.
    if !path.exists() || check_in_fleet(path, false).is_ok() {
        load_config(path)?;
    }
    check_scripts(path)?;
    if let Some(old_path) = reload_from {
        let keys = keys_needing_restart(&load_config(old_path)?, &load_config(path)?);
        if !keys.is_empty() {
            return Err(Failure {
                error: format!("a change of {} needs a restart", keys.join(", ")),
                hint: None,
            });
        }
    }
    drop(writeln!(io::stdout(), "{} is valid", path.display()));
    Ok(())
}

fn check_scripts(config: &Path) -> Result<(), Failure> {
    let refused = scripts::config_errors(config);
    if refused.is_empty() {
        return Ok(());
    }
    let error = format!("the script runner refuses:\n  {}", refused.join("\n  "));
    Err(Failure {
        error,
        hint: Some("a script runs again as soon as its files are repaired".to_owned()),
    })
}

/// Checks that the machine has a fleet identity. Other problems are left to `run`, which reports them in more detail.
fn check_in_fleet(config: &Path, or_joining: bool) -> Result<(), Failure> {
    let Ok(config) = Config::load_with_placeholders(config) else { return Ok(()) };
    match Identity::load(&config.data_dir, &config.name) {
        Err(error @ IdentityError::Absent { .. }) if !(or_joining && config.join.is_some()) => {
            let hint = sandbox_paths::hidden_path_hint(&config.data_dir).or_else(|| error.hint());
            Err(Failure { error: chain(&error), hint })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Runs `doctor` and prints the findings as JSON. Sets up no logging, because all problems appear in the findings.
fn run_doctor(config: &Path, options: &MachineOptions) -> Result<(), Failure> {
    lvsmesh_common::tls::install_crypto_provider();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(without_hint)?;
    let Examined { node, findings } = runtime.block_on(doctor::examine(config, options));
    let response = ExamineResponse {
        node,
        findings: findings.iter().map(Into::into).collect(),
        ..Default::default()
    };
    let text = serde_json::to_string(&response).map_err(without_hint)?;
    // Ignore a closed pipe.
    drop(io::stdout().write_all(text.as_bytes()));
    Ok(())
}

fn run_in_runtime(mut command: Command) -> Result<(), Failure> {
    if let Command::Join { address, .. } = &mut command {
        // Choose once, because the request must go to the address from which this machine's own is derived.
        let agent = bootstrap::resolve(address);
        *address = agent.map_err(map_error_with_hint(bootstrap::BootstrapError::hint))?.to_string();
    }
    let (Command::Init { common, .. }
    | Command::Join { common, .. }
    | Command::Run { common }
    | Command::Recover(Recover::Inspect { common } | Recover::ForceNewFleet { common, .. })
    | Command::Leave { common, .. }
    | Command::Withdraw { common }) = &command
    else {
        return Ok(());
    };
    let insecure = common.insecure;
    lvsmesh_common::tls::install_crypto_provider();
    if matches!(command, Command::Run { .. }) {
        // Use a temporary logger, because the configured one needs the node's name.
        let log = tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).finish();
        tracing::subscriber::with_default(log, || {
            block_on(app::join_if_configured(&common.config, insecure))
        })?;
    }
    let edit =
        write_options(&command, &common.config).map_err(map_error_with_hint(MachineError::hint))?;
    let _lock = matches!(command, Command::Init { .. } | Command::Join { .. })
        .then(|| lock(&common.config));
    let mut machine = load_machine(&command, &common.config)?;
    let config = machine.config.clone();
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if !config.roles.contains(&Role::Director) {
        runtime.worker_threads(REAL_SERVER_WORKERS);
    } else {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        runtime.worker_threads(cores.min(MAX_DIRECTOR_WORKERS));
    }
    let runtime = runtime.enable_all().build().map_err(without_hint)?;
    let files: Vec<PathBuf> = config
        .tls
        .iter()
        .flat_map(|tls| [&tls.ca, &tls.cert, &tls.key])
        .chain([&config.data_dir])
        .cloned()
        .collect();
    // One-shot commands keep their log lines in order with their output.
    let queued = matches!(command, Command::Run { .. }).then(stderr::queued);
    let outcome = runtime.block_on(async {
        let (fleet, writer) = match &queued {
            Some((writer, _)) => (
                Identity::load(&config.data_dir, &config.name).ok().map(|it| it.fleet),
                BoxMakeWriter::new(writer.clone()),
            ),
            None => (None, BoxMakeWriter::new(io::stderr)),
        };
        let telemetry = Telemetry::start_in_fleet(&config.telemetry, fleet, &config.name, writer);
        let telemetry = telemetry.map_err(without_hint)?;
        let outcome = execute(command, &mut machine, edit, insecure, &telemetry).await;
        telemetry.shut_down().await;
        outcome
    });
    runtime.shutdown_timeout(THREAD_EXIT_TIMEOUT);
    drop(queued);
    let ending = outcome.map_err(|failure| {
        match files.iter().find_map(|file| sandbox_paths::hidden_path_hint(file)) {
            Some(sandbox_hint) => Failure { hint: Some(sandbox_hint), ..failure },
            None => failure,
        }
    })?;
    match ending {
        Ending::Exit => Ok(()),
        Ending::Restart => Err(Failure {
            error: format!("cannot restart the agent: {}", forgotten::restart()),
            hint: None,
        }),
    }
}

/// Writes the options of `init` and `join` to the configuration file.
fn write_options(command: &Command, path: &Path) -> Result<ConfigEdit, MachineError> {
    if let Command::Init { machine, shared, .. } = command {
        ConfigEdit::apply(path, machine, shared, false)
    } else if let Command::Join { machine, shared, replace, .. } = command {
        ConfigEdit::apply(path, machine, shared, *replace)
    } else {
        Ok(ConfigEdit::default())
    }
}

/// Starts the agent of a new member if `--start` was given, or says how to.
async fn start_or_advise(
    config: &Config,
    shared: &SharedOptions,
    common: &Common,
) -> Result<(), Failure> {
    if !shared.start {
        tracing::info!("start the agent with `systemctl enable --now lvs-agent`");
        return Ok(());
    }
    start_agent(config, &common.config, common.insecure)
        .await
        .map_err(map_error_with_hint(StartError::hint))?;
    tracing::info!("the agent is running, and this node has caught up");
    Ok(())
}

/// Loads the configuration. For `init` and `join`, also detects the machine's settings.
fn load_machine(command: &Command, path: &Path) -> Result<Machine, Failure> {
    let (options, join_address) = match command {
        Command::Init { machine, .. } => (machine, None),
        Command::Join { machine, address, .. } => {
            let agent = bootstrap::resolve(address);
            (machine, Some(agent.map_err(map_error_with_hint(bootstrap::BootstrapError::hint))?))
        }
        Command::Run { .. }
        | Command::Leave { .. }
        | Command::Withdraw { .. }
        | Command::Recover(_)
        | Command::InFleet { .. }
        | Command::Doctor { .. }
        | Command::CheckConfig { .. }
        | Command::Reload { .. }
        | Command::HandOver { .. }
        | Command::CheckScripts { .. }
        | Command::Scripts { .. }
        | Command::Guard { .. } => return load_config(path).map(Machine::from),
    };
    Machine::load(path, options, join_address).map_err(map_error_with_hint(MachineError::hint))
}

async fn execute(
    command: Command,
    machine: &mut Machine,
    edit: ConfigEdit,
    insecure: bool,
    telemetry: &Telemetry,
) -> Result<Ending, Failure> {
    let config = machine.config.clone();
    let data_dir = config.data_dir.display().to_string();
    match command {
        Command::Init { fleet, pair, machine: options, shared, common } => {
            machine.starts_pair = pair;
            let created = bootstrap::init(machine, &fleet, insecure)
                .map_err(map_error_with_hint(bootstrap::BootstrapError::hint))?;
            edit.keep();
            warn_of_missing_processes(&config);
            let Started { identity, .. } = &created;
            tracing::info!(fleet, node = identity.name, id = %identity.id, data_dir, "fleet created");
            let started = start_or_advise(&config, &shared, &common).await;
            // The tokens cannot be shown again, so print them even if the start has failed. Ignore a closed pipe.
            let instructions = instructions_after_init(machine, &options, &shared, &created);
            drop(io::stdout().write_all(instructions.as_bytes()));
            started?;
        }
        Command::Join { address, token, token_file, replace, yes, shared, common, .. } => {
            machine.replaces = replace;
            let hint = bootstrap::BootstrapError::hint;
            let agent = bootstrap::resolve(&address).map_err(map_error_with_hint(hint))?;
            let token = token.map(|text| Ok(JoinToken::read(&text)?));
            let token = token.or_else(|| token_file.as_deref().map(enrol::read_token));
            let token = token.transpose().map_err(map_error_with_hint(hint))?;
            let joined = join(machine, agent, token.as_ref(), insecure, yes).await;
            let identity = joined.map_err(map_error_with_hint(hint))?;
            edit.keep();
            warn_of_missing_processes(&config);
            tracing::info!(fleet = identity.fleet, node = identity.name, id = %identity.id, data_dir, "joined");
            start_or_advise(&config, &shared, &common).await?;
        }
        Command::Run { common } => {
            return app::run(config, &common.config, insecure, telemetry)
                .await
                .map_err(map_error_with_hint(app::AppError::hint));
        }
        Command::Leave { yes, .. } => {
            if !yes && let Some(harm) = leave::harm_of_leaving(&config, insecure).await {
                consent::ask(&format!("warning: {harm}\nLeave anyway?")).map_err(|refusal| {
                    Failure { error: harm, hint: Some(format!("nothing was changed: {refusal}")) }
                })?;
            }
            leave::leave(&config, insecure)
                .await
                .map_err(map_error_with_hint(bootstrap::BootstrapError::hint))?;
            tracing::info!(
                "left the fleet; lvsmesh's own state was removed from this machine's kernel"
            );
        }
        Command::Withdraw { .. } => {
            leave::withdraw(&config, insecure)
                .await
                .map_err(map_error_with_hint(bootstrap::BootstrapError::hint))?;
            tracing::info!(
                "withdrawn: lvsmesh's own state was removed from this machine's kernel until its agent starts again"
            );
        }
        Command::Recover(Recover::Inspect { .. }) => {
            let findings = recover::inspect(&config)
                .map_err(map_error_with_hint(recover::RecoverError::hint))?;
            // Ignore a closed pipe.
            drop(io::stdout().write_all(findings.to_string().as_bytes()));
        }
        Command::Recover(Recover::ForceNewFleet { fleet, survivor, .. }) => {
            let forced = recover::force_new_fleet(&config, &fleet, &survivor)
                .await
                .map_err(map_error_with_hint(recover::RecoverError::hint))?;
            let left_behind = forced.left_behind.join(", ");
            tracing::warn!(
                fleet,
                epoch = forced.epoch,
                revision = forced.revision,
                unconfirmed = forced.unconfirmed,
                left_behind,
                "this node is now the only member; start its agent, then rejoin each other node with `lvs-agent join --replace`"
            );
        }
        Command::Guard { .. }
        | Command::InFleet { .. }
        | Command::Doctor { .. }
        | Command::CheckConfig { .. }
        | Command::Reload { .. }
        | Command::HandOver { .. }
        | Command::CheckScripts { .. }
        | Command::Scripts { .. } => {}
    }
    Ok(Ending::Exit)
}

/// Sets up logging to stderr, like the agent's, for the guard and the script runner.
fn init_stderr_log() -> WorkerGuard {
    let (writer, log_guard) = stderr::queued();
    // This process has no other subscriber.
    drop(
        tracing_subscriber::fmt()
            .with_writer(writer)
            .with_ansi(io::stderr().is_terminal())
            .try_init(),
    );
    log_guard
}

//! The script runner, `lvs-agent scripts`. Starts the scripts in `agent.toml` at the agent's request.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use lvsmesh_common::scripts::{ConfiguredScript, check_protected};
use lvsmesh_core::error_chain::chain;
use nix::unistd::geteuid;
use sd_notify::NotifyState;
use tokio::io::AsyncReadExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::process::Command;
use tokio::sync::Mutex;

use super::program;
use super::protocol::{self, Request, Response};
use crate::config::{Config, Script, Target};

/// An error that keeps the script runner from starting.
#[derive(Debug, thiserror::Error)]
pub enum RunnerError {
    /// `agent.toml` is invalid, or users other than root can modify it.
    #[error("{0}")]
    Config(String),
    /// The runner cannot listen on its socket.
    #[error("cannot listen on {}", .0.display())]
    Listen(PathBuf, #[source] io::Error),
}

/// Serves requests until the process is terminated. Returns immediately if no scripts are configured.
///
/// # Errors
///
/// Fails if the configuration is rejected or the socket cannot be bound.
pub async fn serve(path: &Path) -> Result<(), RunnerError> {
    let notify_ready = || drop(sd_notify::notify(&[NotifyState::Ready]));
    // If the file is invalid, the agent reports the errors in more detail.
    if Config::load_with_placeholders(path).is_ok_and(|config| config.scripts().next().is_none()) {
        notify_ready();
        return Ok(());
    }
    let config = load_config(path).map_err(RunnerError::Config)?;
    let socket = protocol::socket_path(&config.run_dir);
    let listener = listen(&socket).map_err(|error| RunnerError::Listen(socket, error))?;
    notify_ready();
    let loaded =
        Arc::new(Mutex::new(LoadedConfig { path: path.to_owned(), config, load_error: None }));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        tokio::spawn(handle_connection(stream, Arc::clone(&loaded)));
    }
}

/// The configuration in use. It is reloaded when the agent starts or reloads.
struct LoadedConfig {
    path: PathBuf,
    config: Arc<Config>,
    /// The error from loading `agent.toml` at the agent's start. While it is set, each request retries the load.
    load_error: Option<String>,
}

impl LoadedConfig {
    fn config_for_request(&mut self, request: &Request) -> Result<Arc<Config>, String> {
        if *request == Request::Reload {
            let fresh = load_config(&self.path)?;
            script_errors(&fresh).next().map_or(Ok(()), Err)?;
            (self.config, self.load_error) = (fresh, None);
        } else if *request == Request::Started || self.load_error.is_some() {
            self.load_error = load_config(&self.path).map(|fresh| self.config = fresh).err();
        }
        let load_error = self.load_error.clone().filter(|_| *request == Request::Verify);
        load_error.map_or_else(|| Ok(Arc::clone(&self.config)), Err)
    }
}

fn load_config(path: &Path) -> Result<Arc<Config>, String> {
    let path = std::path::absolute(path).map_err(|error| error.to_string())?;
    check_protected(&path, &[0, geteuid().as_raw()]).map_err(|refusal| refusal.to_string())?;
    Config::load_with_placeholders(&path).map(Arc::new).map_err(|error| chain(&error))
}

/// Returns the reasons why the runner would reject the configuration at `path` or its scripts, one line each.
#[must_use]
pub fn config_errors(path: &Path) -> Vec<String> {
    if Config::load_with_placeholders(path).is_ok_and(|config| config.scripts().next().is_none()) {
        return Vec::new();
    }
    load_config(path).map_or_else(|error| vec![error], |config| script_errors(&config).collect())
}

fn script_errors(config: &Config) -> impl Iterator<Item = String> {
    config.scripts().filter_map(|(key, script)| {
        checked_command(script, &[]).err().map(|reason| format!("{key}: {reason}"))
    })
}

fn listen(socket: &Path) -> io::Result<UnixListener> {
    fs::create_dir_all(socket.parent().unwrap_or(socket))?;
    if std::os::unix::net::UnixStream::connect(socket).is_ok() {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    drop(fs::remove_file(socket));
    let listener = UnixListener::bind(socket)?;
    fs::set_permissions(socket, fs::Permissions::from_mode(0o600))?;
    Ok(listener)
}

async fn handle_connection(mut stream: UnixStream, loaded: Arc<Mutex<LoadedConfig>>) {
    if !stream.peer_cred().is_ok_and(|peer| peer.uid() == geteuid().as_raw()) {
        return;
    }
    let response = handle_request(&mut stream, &loaded).await;
    // The agent may have stopped waiting.
    drop(protocol::send(&mut stream, &response).await);
}

async fn handle_request(stream: &mut UnixStream, loaded: &Mutex<LoadedConfig>) -> Response {
    let request =
        protocol::receive(stream).await.map_err(|error| format!("invalid request: {error}"))?;
    let config = loaded.lock().await.config_for_request(&request)?;
    let lacks_ensure =
        |name: &String| config.notify_scripts.get(name).is_some_and(|it| it.ensure.is_none());
    let outlives_caller = matches!(&request, Request::Notify { name, .. } if lacks_ensure(name));
    tokio::select! {
        response = execute(&config, &request, outlives_caller) => response,
        _ = stream.read_u8(), if !outlives_caller => Ok(None),
    }
}

/// Executes `request`. With `detached`, the script also outlives this process.
async fn execute(config: &Config, request: &Request, detached: bool) -> Response {
    let (section, name, script, values) = match request {
        Request::Ping | Request::Reload | Request::Started => return Ok(None),
        Request::Verify => return script_errors(config).next().map_or(Ok(None), Err),
        Request::Check { name, real_server } => {
            let values = vec![
                ("{address}", real_server.ip().to_string()),
                ("{port}", real_server.port().to_string()),
            ];
            ("checks", name, config.checks.scripts.get(name), values)
        }
        Request::Track { name } => {
            let target = config.track.items.get(name).map(|item| &item.target);
            let script =
                if let Some(Target::Script(script)) = target { Some(script) } else { None };
            ("track", name, script, Vec::new())
        }
        Request::Notify { name, state, priority } => {
            let notify_script = config.notify_scripts.get(name);
            if notify_script.is_some_and(|it| !it.on.contains(state)) {
                return Err(format!(
                    "notify.script.{name} is not configured to run in the state {state:?}"
                ));
            }
            let instance =
                config.instance(notify_script.and_then(|it| it.vip()).unwrap_or_default());
            let values = vec![
                ("{state}", state.clone()),
                ("{priority}", priority.to_string()),
                ("{instance}", instance.to_owned()),
            ];
            ("notify", name, notify_script.map(|it| &it.script), values)
        }
    };
    let key = format!("{section}.script.{}", name.escape_debug());
    let script = script.ok_or_else(|| format!("agent.toml has no {key}"))?;
    let command = checked_command(script, &values).map_err(|reason| format!("{key}: {reason}"))?;
    let exit = if detached {
        program::run_detached(command).await
    } else {
        program::run_to_completion(command).await
    };
    exit.map(Some).map_err(|error| format!("{key}: {error}"))
}

/// Checks a script's permissions and builds its command, with the placeholders replaced by `values`.
fn checked_command(script: &Script, values: &[(&str, String)]) -> Result<Command, String> {
    let Script { command, users, group } = script;
    let permitted = ConfiguredScript { command, users, group: group.as_deref() }
        .check(values, geteuid().as_raw())
        .map_err(|refusal| refusal.to_string())?;
    let mut command = program::build_command(&permitted.argv, &[]);
    if geteuid().is_root() {
        command.uid(permitted.uid).gid(permitted.gid);
    }
    Ok(command)
}

//! `lvs-agent scripts`: starts the scripts of `agent.toml` when the agent asks.

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use lvsmesh_kernel::chain;
use nix::unistd::{Group, User, geteuid};
use sd_notify::NotifyState;
use tokio::io::AsyncReadExt as _;
use tokio::net::{UnixListener, UnixStream};
use tokio::process::Command;

use super::protocol::{self, Request, Response};
use super::{executed_files, permissions, program, writers};
use crate::config::{Config, Script, Target};

/// Why the runner does not run.
#[derive(Debug, thiserror::Error)]
pub enum RunnerError {
    /// `agent.toml` is invalid, or not root's alone.
    #[error("{0}")]
    Config(String),
    /// The socket.
    #[error("cannot listen on {}", .0.display())]
    Listen(PathBuf, #[source] io::Error),
}

/// Serves until the process is ended; returns at once if there are no scripts. A changed file is read again before the next request.
///
/// # Errors
///
/// If it cannot start.
pub async fn serve(path: &Path) -> Result<(), RunnerError> {
    let mut version = stamp(path);
    let ready = || drop(sd_notify::notify(&[NotifyState::Ready]));
    // About an invalid file the agent has more to say.
    if Config::outline(path).is_ok_and(|config| config.scripts().next().is_none()) {
        ready();
        return Ok(());
    }
    let mut config = load(path).map_err(RunnerError::Config)?;
    let socket = protocol::socket(&config.run_dir);
    let listener = listen(&socket).map_err(|error| RunnerError::Listen(socket, error))?;
    ready();
    let mut last_error = None;
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let present = stamp(path);
        // The repair of a refused file may change only its directory.
        if std::mem::replace(&mut version, present) != present || last_error.is_some() {
            let error = load(path).map(|fresh| config = fresh).err();
            if error.is_some() && error != last_error {
                tracing::error!(
                    error,
                    "the script runner cannot reload agent.toml; keeping the previous configuration"
                );
            }
            last_error = error;
        }
        tokio::spawn(answer(stream, Arc::clone(&config)));
    }
}

fn stamp(path: &Path) -> Option<(i64, i64, u64, u64)> {
    let status = fs::metadata(path).ok()?;
    Some((status.ctime(), status.ctime_nsec(), status.ino(), status.len()))
}

fn load(path: &Path) -> Result<Arc<Config>, String> {
    let path = std::path::absolute(path).map_err(|error| error.to_string())?;
    permissions::protected(&path, 0)?;
    Config::outline(&path).map(Arc::new).map_err(|error| chain(&error))
}

/// Why the runner would refuse the configuration at `path`, or scripts in it; one line each.
#[must_use]
pub fn refused(path: &Path) -> Vec<String> {
    if Config::outline(path).is_ok_and(|config| config.scripts().next().is_none()) {
        return Vec::new();
    }
    load(path).map_or_else(|error| vec![error], |config| faults(&config).collect())
}

fn faults(config: &Config) -> impl Iterator<Item = String> {
    config
        .scripts()
        .filter_map(|(key, script)| command(script, &[]).err().map(|why| format!("{key}: {why}")))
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

async fn answer(mut stream: UnixStream, config: Arc<Config>) {
    if !stream.peer_cred().is_ok_and(|peer| peer.uid() == geteuid().as_raw()) {
        return;
    }
    let response: Response = match protocol::receive(&mut stream).await {
        Err(error) => Err(format!("invalid request: {error}")),
        Ok(request @ Request::Notify { .. }) => run(&config, &request).await,
        Ok(request) => tokio::select! {
            response = run(&config, &request) => response,
            _ = stream.read_u8() => return,
        },
    };
    // The agent may have stopped waiting.
    drop(protocol::send(&mut stream, &response).await);
}

async fn run(config: &Config, request: &Request) -> Response {
    let (section, name, script, values) = match request {
        Request::Verify => return faults(config).next().map_or(Ok(None), Err),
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
            let found = config.notify_scripts.get(name);
            if found.is_some_and(|it| !it.on.contains(state)) {
                return Err(format!(
                    "notify.script.{name} is not configured to run in the state {state:?}"
                ));
            }
            let instance = config.instance(found.and_then(|it| it.vip()).unwrap_or_default());
            let values = vec![
                ("{state}", state.clone()),
                ("{priority}", priority.to_string()),
                ("{instance}", instance.to_owned()),
            ];
            ("notify", name, found.map(|it| &it.script), values)
        }
    };
    let key = format!("{section}.script.{}", name.escape_debug());
    let script = script.ok_or_else(|| format!("agent.toml has no {key}"))?;
    let command = command(script, &values).map_err(|why| format!("{key}: {why}"))?;
    program::finish(command).await.map(Some).map_err(|error| format!("{key}: {error}"))
}

/// The script with its placeholders filled in, if it may be run.
fn command(script: &Script, values: &[(&str, String)]) -> Result<Command, String> {
    let user = script.users.iter().find_map(|name| User::from_name(name).ok().flatten());
    let user = user.ok_or_else(|| format!("no user `{}`", script.users.join("` or `")))?;
    let group = match &script.group {
        None => user.gid,
        Some(name) => {
            Group::from_name(name).ok().flatten().ok_or_else(|| format!("no group `{name}`"))?.gid
        }
    };
    let (name, arguments) = script.command.split_first().ok_or("no program")?;
    let path = permissions::locate(name)?;
    for file in script.interpreted().into_iter().chain([path.as_path()]) {
        permissions::protected(file, user.uid.as_raw())?;
    }
    if fs::metadata(&path).is_ok_and(|file| file.mode() & 0o111 == 0) {
        return Err(format!("{} is not executable", path.display()));
    }
    let fill = |word: &String| {
        values
            .iter()
            .fold(word.clone(), |word, (placeholder, value)| word.replace(placeholder, value))
    };
    let arguments: Vec<String> = arguments.iter().map(fill).collect();
    let program = [path.display().to_string()];
    for file in executed_files::of(&[&program[..], &arguments].concat()) {
        writers::check(&file, &permissions::trusted(user.uid.as_raw()))?;
    }
    let mut command = program::prepare(&program, &arguments);
    if geteuid().is_root() {
        command.uid(user.uid.as_raw()).gid(group.as_raw());
    }
    Ok(command)
}

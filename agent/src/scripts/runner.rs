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
use tokio::sync::Mutex;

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

/// Serves until the process is ended; returns at once if there are no scripts.
///
/// # Errors
///
/// If it cannot start.
pub async fn serve(path: &Path) -> Result<(), RunnerError> {
    let ready = || drop(sd_notify::notify(&[NotifyState::Ready]));
    // About an invalid file the agent has more to say.
    if Config::outline(path).is_ok_and(|config| config.scripts().next().is_none()) {
        ready();
        return Ok(());
    }
    let config = load(path).map_err(RunnerError::Config)?;
    let socket = protocol::socket(&config.run_dir);
    let listener = listen(&socket).map_err(|error| RunnerError::Listen(socket, error))?;
    ready();
    let loaded = Arc::new(Mutex::new(Loaded { path: path.to_owned(), config, refusal: None }));
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        tokio::spawn(answer(stream, Arc::clone(&loaded)));
    }
}

/// The configuration in use. It changes when the agent's does.
struct Loaded {
    path: PathBuf,
    config: Arc<Config>,
    /// Why the file that the agent has started with is not loaded yet.
    refusal: Option<String>,
}

impl Loaded {
    fn for_request(&mut self, request: &Request) -> Result<Arc<Config>, String> {
        if *request == Request::Reload {
            let fresh = load(&self.path)?;
            faults(&fresh).next().map_or(Ok(()), Err)?;
            (self.config, self.refusal) = (fresh, None);
        } else if *request == Request::Started || self.refusal.is_some() {
            self.refusal = load(&self.path).map(|fresh| self.config = fresh).err();
        }
        let refusal = self.refusal.clone().filter(|_| *request == Request::Verify);
        refusal.map_or_else(|| Ok(Arc::clone(&self.config)), Err)
    }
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

async fn answer(mut stream: UnixStream, loaded: Arc<Mutex<Loaded>>) {
    if !stream.peer_cred().is_ok_and(|peer| peer.uid() == geteuid().as_raw()) {
        return;
    }
    let response = respond(&mut stream, &loaded).await;
    // The agent may have stopped waiting.
    drop(protocol::send(&mut stream, &response).await);
}

async fn respond(stream: &mut UnixStream, loaded: &Mutex<Loaded>) -> Response {
    let request =
        protocol::receive(stream).await.map_err(|error| format!("invalid request: {error}"))?;
    let config = loaded.lock().await.for_request(&request)?;
    let is_plain =
        |name: &String| config.notify_scripts.get(name).is_some_and(|it| it.ensure.is_none());
    let outlives_caller = matches!(&request, Request::Notify { name, .. } if is_plain(name));
    tokio::select! {
        response = run(&config, &request, outlives_caller) => response,
        _ = stream.read_u8(), if !outlives_caller => Ok(None),
    }
}

/// `detached`: the script also outlives this process.
async fn run(config: &Config, request: &Request, detached: bool) -> Response {
    let (section, name, script, values) = match request {
        Request::Reload | Request::Started => return Ok(None),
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
    let ended = if detached {
        program::finish_detached(command).await
    } else {
        program::finish(command).await
    };
    ended.map(Some).map_err(|error| format!("{key}: {error}"))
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

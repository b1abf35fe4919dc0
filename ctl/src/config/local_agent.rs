//! Finds the agent on this machine, or the reason why it cannot be used.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::{DEFAULT_SOCKET_PATH, UNIX_PREFIX};
use crate::error::Failure;

const DEFAULT_AGENT_TOML: &str = "/etc/lvsmesh/agent.toml";
const DEFAULT_DATA_DIR: &str = "/var/lib/lvsmesh";

/// The file that `lvs-agent init` and `lvs-agent join` write to the data directory.
const IDENTITY_FILE: &str = "identity.toml";

/// The paths of this machine's agent.
#[derive(Clone, Debug)]
pub(crate) struct LocalAgent {
    pub(super) socket: PathBuf,
    pub(super) agent_toml: PathBuf,
}

impl Default for LocalAgent {
    fn default() -> Self {
        Self {
            socket: machine_path(DEFAULT_SOCKET_PATH),
            agent_toml: machine_path(DEFAULT_AGENT_TOML),
        }
    }
}

impl LocalAgent {
    /// Returns the socket as an endpoint, if it exists and this user may use it.
    pub(crate) fn endpoint(&self) -> Result<String, Failure> {
        // Opening a socket as a file always fails, but the kernel checks permissions first.
        match fs::File::open(&self.socket).err().map(|error| error.kind()) {
            Some(ErrorKind::PermissionDenied) => Err(root_required_error()),
            Some(ErrorKind::NotFound) => Err(self.missing_socket_error()),
            Some(_) | None => Ok(format!("{UNIX_PREFIX}{}", self.socket.display())),
        }
    }

    fn missing_socket_error(&self) -> Failure {
        let text = fs::read_to_string(&self.agent_toml).unwrap_or_default();
        let settings = toml::from_str::<toml::Table>(&text).unwrap_or_default();
        let directory = |key: &str| settings.get(key).and_then(toml::Value::as_str).map(Path::new);
        if let Some(socket) = directory("run_dir").map(|run_dir| run_dir.join("control.sock"))
            && socket.exists()
        {
            return Failure::usage("this machine's agent does not use the default `run_dir`")
                .with_hint(format!("add --endpoint {UNIX_PREFIX}{}", socket.display()));
        }
        let data_dir =
            directory("data_dir").map_or_else(|| machine_path(DEFAULT_DATA_DIR), Path::to_owned);
        match fs::metadata(data_dir.join(IDENTITY_FILE)).err().map(|error| error.kind()) {
            Some(ErrorKind::PermissionDenied) => root_required_error(),
            Some(ErrorKind::NotFound) => Failure::usage("this machine is not in a fleet yet").with_hint(
                "create one with `lvs-agent init`, or join one with `lvs-agent join`. To manage a fleet from \
                 here, run `lvsctl login FILE` with a file from `lvsctl operator create`, or pass --endpoint",
            ),
            Some(_) | None => Failure::usage("lvs-agent is not running on this machine").with_hint(
                "start it with `systemctl start lvs-agent`; `lvsctl doctor --local` diagnoses the machine without it",
            ),
        }
    }
}

/// Returns one of the agent's default paths. A unit test must not find the agent of the machine that it runs on.
fn machine_path(path: &str) -> PathBuf {
    if cfg!(test) { "/nonexistent" } else { path }.into()
}

fn root_required_error() -> Failure {
    Failure::usage("only root can use this machine's agent without a certificate")
        .with_hint("use sudo, or run `lvsctl login FILE` with a file from `lvsctl operator create`")
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;
    use crate::error::Exit;

    #[test]
    fn missing_socket_is_explained_by_the_state_of_the_machine() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let agent = LocalAgent { socket: path("default.sock"), agent_toml: path("agent.toml") };
        let settings = format!("data_dir = '{0}'\nrun_dir = '{0}'\n", directory.path().display());
        fs::write(&agent.agent_toml, settings).unwrap();
        let error = || {
            let failure = agent.endpoint().unwrap_err();
            assert_eq!(failure.exit_code, Exit::Usage);
            failure.render()
        };
        assert!(error().starts_with("error: this machine is not in a fleet yet"), "{}", error());
        assert!(error().contains("lvs-agent init"), "{}", error());
        fs::write(path(IDENTITY_FILE), "").unwrap();
        assert!(error().starts_with("error: lvs-agent is not running"), "{}", error());
        let _listener = UnixListener::bind(path("control.sock")).unwrap();
        let option = format!("--endpoint unix:{}", path("control.sock").display());
        assert!(error().contains(&option), "{}", error());
    }

    #[test]
    fn denied_socket_asks_for_root() {
        // Nobody, not even root, may read this write-only sysctl.
        let socket = "/proc/sys/vm/drop_caches".into();
        let failure = LocalAgent { socket, ..LocalAgent::default() }.endpoint().unwrap_err();
        assert_eq!(failure, root_required_error());
    }
}

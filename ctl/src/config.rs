//! Whom to ask and as whom: flags and environment first, then the context in use or `~/.config/lvsmesh/config.yaml`, then this machine's agent, which
//! trusts root without a certificate.

pub(crate) mod contexts;
pub(crate) mod file;

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use contexts::Contexts;
use file::File;

use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::tls::Pem;

/// The port of an agent that names none.
const PORT: u16 = 7400;

/// Where the agent of this machine listens for root, unless its `run_dir` is another one.
pub(crate) const SOCKET: &str = "/run/lvsmesh/control.sock";

/// What an endpoint begins with that is a socket's path.
pub(crate) const UNIX: &str = "unix:";

/// What a URL begins with that an agent with certificates answers, and one without.
const HTTPS: &str = "https://";
const HTTP: &str = "http://";

/// What the command line says about it.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct Connection {
    /// An agent's address, or unix:PATH. May be repeated; they are tried in order. Default: LVSCTL_ENDPOINTS, then the context, then the local agent.
    #[arg(long, global = true, value_name = "HOST[:PORT]")]
    pub(crate) endpoint: Vec<String>,

    /// Agent addresses, separated by commas.
    #[arg(long, hide = true, env = "LVSCTL_ENDPOINTS", value_delimiter = ',', value_name = "LIST")]
    pub(crate) endpoints: Vec<String>,

    /// The context to use, from `lvsctl context list`. Default: the current one.
    #[arg(long, global = true, env = "LVSCTL_CONTEXT", value_name = "NAME", add = Names::Contexts)]
    pub(crate) context: Option<String>,

    #[command(flatten)]
    pub(crate) tls: TlsArgs,

    /// Connect without TLS. Neither side is authenticated.
    #[arg(long, global = true, conflicts_with_all = ["ca", "cert", "key"])]
    pub(crate) insecure: bool,

    /// Request timeout.
    #[arg(long, global = true, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub(crate) timeout: Duration,
}

/// An operator's certificate.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct TlsArgs {
    /// The fleet's CA certificate (PEM).
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,

    /// Your client certificate (PEM).
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,

    /// Its private key (PEM).
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
}

/// Whom to ask and as whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Config {
    /// `HOST:PORT` or `unix:PATH`, at least one, to be tried in this order.
    pub(crate) endpoints: Vec<String>,
    pub(crate) security: Security,
}

/// How agents know who asks, and the other way round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Security {
    /// Mutual TLS.
    Tls { ca: Pem, cert: Pem, key: Pem },
    /// Nobody knows.
    Insecure,
    /// The kernel says it: every endpoint is a socket on this machine.
    Local,
}

/// Puts flags, environment and the file below `home` together. Where none of them says anything, `socket` is asked, if it may be.
pub(crate) fn load(
    connection: &Connection,
    home: Option<&Path>,
    socket: &Path,
) -> Result<Config, Failure> {
    let contexts = home.map(Contexts::of);
    let named = connection.context.as_ref().filter(|name| !name.is_empty());
    let context = match (named, &contexts) {
        (Some(name), _) => name.clone(),
        (None, Some(contexts)) => contexts.current()?,
        (None, None) => contexts::DEFAULT.to_owned(),
    };
    let file = match &contexts {
        Some(contexts) => contexts.read(&context)?,
        None if context == contexts::DEFAULT => File::default(),
        None => return Err(Failure::usage("contexts are unavailable: HOME is not set")),
    };
    let path = contexts.map(|contexts| contexts.file(&context));
    if says_nothing(connection, &file) && may_be_asked(socket) {
        let endpoints = vec![format!("{UNIX}{}", socket.display())];
        return Ok(Config { endpoints, security: Security::Local });
    }
    if says_nothing(connection, &file) && is_stopped(socket) {
        let hint = "start it with `systemctl start lvs-agent`; `lvsctl doctor --local` diagnoses the machine without it";
        return Err(Failure::usage("lvs-agent is not running on this machine").hint(hint));
    }
    let given = given(connection, &file);
    let endpoints = given.iter().map(|text| endpoint(text)).collect::<Result<Vec<_>, _>>()?;
    let security = match endpoints.iter().all(|endpoint| is_local(endpoint)) {
        true => Security::Local,
        false => security(connection, file, path.as_deref(), home)?,
    };
    match given.iter().find_map(|text| contradiction(text, &security)) {
        Some(failure) => Err(failure),
        None => Ok(Config { endpoints, security }),
    }
}

/// Whether the endpoint is a socket on this machine.
pub(crate) fn is_local(endpoint: &str) -> bool {
    endpoint.starts_with(UNIX)
}

fn says_nothing(connection: &Connection, file: &File) -> bool {
    let Connection { endpoint, endpoints, tls, insecure, context: _, timeout: _ } = connection;
    let named =
        |TlsArgs { ca, cert, key }: &TlsArgs| ca.is_some() || cert.is_some() || key.is_some();
    let given = !endpoint.is_empty() || !endpoints.is_empty() || *insecure || named(tls);
    !given && *file == File::default()
}

/// Whether the socket is there and this user may use it. A socket cannot be opened as a file; that it may not be is said first.
fn may_be_asked(socket: &Path) -> bool {
    let refusal = fs::File::open(socket).err().map(|error| error.kind());
    !matches!(refusal, Some(ErrorKind::NotFound | ErrorKind::PermissionDenied))
}

/// Whether an agent has run here and its socket is gone. The unit keeps the directory.
fn is_stopped(socket: &Path) -> bool {
    socket.try_exists().is_ok_and(|exists| !exists) && socket.parent().is_some_and(Path::is_dir)
}

/// The endpoints as somebody wrote them, also several in one text.
fn given(connection: &Connection, file: &File) -> Vec<String> {
    let given = if !connection.endpoint.is_empty() {
        &connection.endpoint
    } else if !connection.endpoints.is_empty() {
        &connection.endpoints
    } else {
        &file.endpoints
    };
    if given.is_empty() {
        return vec![format!("127.0.0.1:{PORT}")];
    }
    let parts = |text: &String| match is_local(text.trim()) {
        // A path may have a comma.
        true => vec![text.clone()],
        false => text.split(',').map(|part| part.trim().to_owned()).collect(),
    };
    given.iter().flat_map(parts).collect()
}

/// The scheme says one thing about certificates, and the rest of the configuration another.
fn contradiction(text: &str, security: &Security) -> Option<Failure> {
    match security {
        Security::Insecure if text.starts_with(HTTPS) => Some(
            Failure::usage(format!("endpoint `{text}` uses TLS, but --insecure is set"))
                .hint("remove `https://`, or remove --insecure"),
        ),
        Security::Tls { .. } if text.starts_with(HTTP) => Some(
            Failure::usage(format!(
                "endpoint `{text}` does not use TLS, but certificates are configured"
            ))
            .hint("remove `http://`, or use --insecure if the fleet runs without TLS"),
        ),
        Security::Insecure | Security::Tls { .. } | Security::Local => None,
    }
}

/// `HOST`, `HOST:PORT`, `192.0.2.1`, `2001:db8::1` and `[2001:db8::1]:7400` all name an agent, also as the beginning of a URL.
fn endpoint(text: &str) -> Result<String, Failure> {
    let text = text.trim();
    if let Some(path) = text.strip_prefix(UNIX) {
        return match path.starts_with('/') {
            true => Ok(text.to_owned()),
            false => {
                let why = format!("invalid endpoint `{text}`: expected unix: and an absolute path");
                Err(Failure::usage(why))
            }
        };
    }
    let text = [HTTPS, HTTP]
        .into_iter()
        .find_map(|scheme| text.strip_prefix(scheme))
        .map_or(text, |rest| rest.strip_suffix('/').unwrap_or(rest));
    if let Ok(address) = text.parse::<std::net::IpAddr>() {
        return Ok(std::net::SocketAddr::new(address, PORT).to_string());
    }
    let whole = match text.rsplit_once(':') {
        Some((host, port))
            if !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0) =>
        {
            text.to_owned()
        }
        None if !text.is_empty() => format!("{text}:{PORT}"),
        Some(_) | None => String::new(),
    };
    let valid =
        !whole.is_empty() && format!("http://{whole}").parse::<tonic::transport::Uri>().is_ok();
    if valid && !text.contains('/') {
        Ok(whole)
    } else {
        Err(Failure::usage(format!(
            "invalid endpoint `{text}`: expected HOST, HOST:PORT, [IPv6]:PORT or unix:PATH"
        )))
    }
}

fn security(
    connection: &Connection,
    file: File,
    path: Option<&Path>,
    home: Option<&Path>,
) -> Result<Security, Failure> {
    if connection.insecure {
        return Ok(Security::Insecure);
    }
    let flags = &connection.tls;
    if flags.ca.is_none() && flags.cert.is_none() && flags.key.is_none() && file.insecure {
        // As the flags refuse it: whoever names certificates does not mean to do without.
        return match (path, file.ca.or(file.cert).or(file.key)) {
            (Some(path), Some(_)) => Err(Failure::usage(format!(
                "{}: `insecure: true` cannot be combined with `ca`, `cert` or `key`",
                path.display()
            ))
            .hint("remove one or the other")),
            (None | Some(_), _) => Ok(Security::Insecure),
        };
    }
    // A relative path in the file is relative to the file: it means the same wherever the command is run.
    let base = path.and_then(Path::parent).unwrap_or(Path::new("")).to_owned();
    let absolute = |pem: Pem| match pem {
        Pem::File(file) => Pem::File(match (file.strip_prefix("~"), home) {
            (Ok(file), Some(home)) => home.join(file),
            (Ok(_) | Err(_), _) => base.join(file),
        }),
        Pem::Text(text) => Pem::Text(text),
    };
    let pick = |flag: &Option<PathBuf>, file: Option<Pem>| {
        flag.clone().map(Pem::File).or_else(|| file.map(absolute))
    };
    let ca = pick(&flags.ca, file.ca);
    let cert = pick(&flags.cert, file.cert);
    let key = pick(&flags.key, file.key);
    match (ca, cert, key) {
        (Some(ca), Some(cert), Some(key)) => Ok(Security::Tls { ca, cert, key }),
        (ca, cert, key) => {
            let missing: Vec<&str> = [("--ca", ca), ("--cert", cert), ("--key", key)]
                .into_iter()
                .filter_map(|(flag, file)| file.is_none().then_some(flag))
                .collect();
            Err(Failure::usage(format!("no client certificate: {} missing", missing.join(", "))).hint(
                "root on a fleet node needs no certificate. Elsewhere, run `lvsctl login FILE` with a file from `lvsctl operator create`, or set an operator certificate with these options or in ~/.config/lvsmesh/config.yaml. Use --insecure if the fleet runs without TLS",
            ))
        }
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    lvsmesh_core::model::text::parse_duration(text)
        .filter(|span| !span.is_zero())
        .ok_or_else(|| format!("invalid duration `{text}`: expected a value such as 10s or 500ms"))
}

#[cfg(test)]
mod tests;

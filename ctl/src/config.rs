//! Resolves the endpoints and credentials. Flags and environment variables take precedence, then the current context or
//! `~/.config/lvsmesh/config.yaml`, then the local agent, which trusts root without a certificate.

pub(crate) mod contexts;
pub(crate) mod file;
pub(crate) mod local_agent;

use std::path::{Path, PathBuf};
use std::time::Duration;

use contexts::Contexts;
use file::ConfigFile;
use local_agent::LocalAgent;

use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::tls::Pem;

const DEFAULT_PORT: u16 = 7400;

/// The local agent's control socket for root, with the default `run_dir`.
const DEFAULT_SOCKET_PATH: &str = "/run/lvsmesh/control.sock";

/// Prefix of an endpoint that is a Unix socket path.
const UNIX_PREFIX: &str = "unix:";

const HTTPS_PREFIX: &str = "https://";
const HTTP_PREFIX: &str = "http://";

/// Command-line options that select an agent.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct ConnectionArgs {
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
    #[arg(long, global = true, value_name = "DURATION", default_value = "10s", value_parser = parse_timeout)]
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

/// Resolved endpoints and credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Config {
    /// `HOST:PORT` or `unix:PATH`, at least one, to be tried in this order.
    pub(crate) endpoints: Vec<String>,
    pub(crate) authentication: Authentication,
}

/// How the client and the agent authenticate each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Authentication {
    /// Mutual TLS.
    Tls { ca: Pem, cert: Pem, key: Pem },
    /// No authentication.
    Insecure,
    /// The kernel authenticates the client, because every endpoint is a local socket.
    Local,
}

/// Builds the connection configuration from flags, environment variables and the file under `home`. If none of them
/// configures anything, uses `local_agent`.
pub(crate) fn load(
    connection: &ConnectionArgs,
    home: Option<&Path>,
    local_agent: &LocalAgent,
) -> Result<Config, Failure> {
    let contexts = home.map(Contexts::in_home);
    let requested_context = connection.context.as_ref().filter(|name| !name.is_empty());
    let context = match (requested_context, &contexts) {
        (Some(name), _) => name.clone(),
        (None, Some(contexts)) => contexts.current_name()?,
        (None, None) => contexts::DEFAULT_CONTEXT.to_owned(),
    };
    let file = match &contexts {
        Some(contexts) => contexts.read(&context)?,
        None if context == contexts::DEFAULT_CONTEXT => ConfigFile::default(),
        None => return Err(Failure::usage("contexts are unavailable: HOME is not set")),
    };
    let path = contexts.map(|contexts| contexts.config_path(&context));
    if is_unconfigured(connection, &file) {
        let endpoints = vec![local_agent.endpoint()?];
        return Ok(Config { endpoints, authentication: Authentication::Local });
    }
    let configured = configured_endpoints(connection, &file);
    let endpoints =
        configured.iter().map(|text| parse_endpoint(text)).collect::<Result<Vec<_>, _>>()?;
    let authentication = match endpoints.iter().all(|endpoint| is_local_socket(endpoint)) {
        true => Authentication::Local,
        false => resolve_authentication(connection, file, path.as_deref(), home)?,
    };
    match configured.iter().find_map(|text| scheme_mismatch_error(text, &authentication)) {
        Some(failure) => Err(failure),
        None => Ok(Config { endpoints, authentication }),
    }
}

/// Returns `HOME`. Unit tests have none, so that they cannot use the developer's logins.
pub(crate) fn home_directory() -> Option<PathBuf> {
    std::env::var_os("HOME").filter(|_| !cfg!(test)).map(PathBuf::from)
}

pub(crate) fn is_local_socket(endpoint: &str) -> bool {
    endpoint.starts_with(UNIX_PREFIX)
}

fn is_unconfigured(connection: &ConnectionArgs, file: &ConfigFile) -> bool {
    let ConnectionArgs { endpoint, endpoints, tls, insecure, context: _, timeout: _ } = connection;
    let has_tls_flags =
        |TlsArgs { ca, cert, key }: &TlsArgs| ca.is_some() || cert.is_some() || key.is_some();
    let has_flags =
        !endpoint.is_empty() || !endpoints.is_empty() || *insecure || has_tls_flags(tls);
    !has_flags && *file == ConfigFile::default()
}

/// Returns the unparsed endpoints from the source with the highest precedence, split at commas.
fn configured_endpoints(connection: &ConnectionArgs, file: &ConfigFile) -> Vec<String> {
    let configured = if !connection.endpoint.is_empty() {
        &connection.endpoint
    } else if !connection.endpoints.is_empty() {
        &connection.endpoints
    } else {
        &file.endpoints
    };
    if configured.is_empty() {
        return vec![format!("127.0.0.1:{DEFAULT_PORT}")];
    }
    let split_list = |text: &String| match is_local_socket(text.trim()) {
        // A path may have a comma.
        true => vec![text.clone()],
        false => text.split(',').map(|part| part.trim().to_owned()).collect(),
    };
    configured.iter().flat_map(split_list).collect()
}

/// Returns an error if the endpoint's URL scheme contradicts the TLS configuration.
fn scheme_mismatch_error(text: &str, security: &Authentication) -> Option<Failure> {
    match security {
        Authentication::Insecure if text.starts_with(HTTPS_PREFIX) => Some(
            Failure::usage(format!("endpoint `{text}` uses TLS, but --insecure is set"))
                .with_hint("remove `https://`, or remove --insecure"),
        ),
        Authentication::Tls { .. } if text.starts_with(HTTP_PREFIX) => Some(
            Failure::usage(format!(
                "endpoint `{text}` does not use TLS, but certificates are configured"
            ))
            .with_hint("remove `http://`, or use --insecure if the fleet runs without TLS"),
        ),
        Authentication::Insecure | Authentication::Tls { .. } | Authentication::Local => None,
    }
}

/// Normalizes an endpoint to `HOST:PORT` or `unix:PATH`. Also accepts `HOST`, a bare IPv4 or IPv6 address, and
/// a URL without a path.
fn parse_endpoint(text: &str) -> Result<String, Failure> {
    let text = text.trim();
    if let Some(path) = text.strip_prefix(UNIX_PREFIX) {
        if path.starts_with('/') {
            return Ok(text.to_owned());
        }
        let message = format!("invalid endpoint `{text}`: expected unix: and an absolute path");
        return Err(Failure::usage(message));
    }
    let text = [HTTPS_PREFIX, HTTP_PREFIX]
        .into_iter()
        .find_map(|scheme| text.strip_prefix(scheme))
        .map_or(text, |rest| rest.trim_suffix('/'));
    if let Ok(address) = text.parse::<std::net::IpAddr>() {
        return Ok(std::net::SocketAddr::new(address, DEFAULT_PORT).to_string());
    }
    let host_port = match text.rsplit_once(':') {
        Some((host, port))
            if !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0) =>
        {
            text.to_owned()
        }
        None if !text.is_empty() => format!("{text}:{DEFAULT_PORT}"),
        Some(_) | None => String::new(),
    };
    let valid = !host_port.is_empty()
        && format!("http://{host_port}").parse::<tonic::transport::Uri>().is_ok();
    if valid && !text.contains('/') {
        Ok(host_port)
    } else {
        Err(Failure::usage(format!(
            "invalid endpoint `{text}`: expected HOST, HOST:PORT, [IPv6]:PORT or unix:PATH"
        )))
    }
}

fn resolve_authentication(
    connection: &ConnectionArgs,
    file: ConfigFile,
    path: Option<&Path>,
    home: Option<&Path>,
) -> Result<Authentication, Failure> {
    if connection.insecure {
        return Ok(Authentication::Insecure);
    }
    let flags = &connection.tls;
    if flags.ca.is_none() && flags.cert.is_none() && flags.key.is_none() && file.insecure {
        // Reject `insecure` together with certificates, as the flags do.
        return match (path, file.ca.or(file.cert).or(file.key)) {
            (Some(path), Some(_)) => Err(Failure::usage(format!(
                "{}: `insecure: true` cannot be combined with `ca`, `cert` or `key`",
                path.display()
            ))
            .with_hint("remove one or the other")),
            (None | Some(_), _) => Ok(Authentication::Insecure),
        };
    }
    // Resolve relative paths against the file's directory, so that the working directory does not matter.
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
        (Some(ca), Some(cert), Some(key)) => Ok(Authentication::Tls { ca, cert, key }),
        (ca, cert, key) => {
            let missing: Vec<&str> = [("--ca", ca), ("--cert", cert), ("--key", key)]
                .into_iter()
                .filter_map(|(flag, file)| file.is_none().then_some(flag))
                .collect();
            Err(Failure::usage(format!("no client certificate: {} missing", missing.join(", "))).with_hint(
                "root on a fleet node needs no certificate. Elsewhere, run `lvsctl login FILE` with a file from `lvsctl operator create`, or set an operator certificate with these options or in ~/.config/lvsmesh/config.yaml. Use --insecure if the fleet runs without TLS",
            ))
        }
    }
}

fn parse_timeout(text: &str) -> Result<Duration, String> {
    lvsmesh_core::model::text::parse_duration(text)
        .filter(|timeout| !timeout.is_zero())
        .ok_or_else(|| format!("invalid duration `{text}`: expected a value such as 10s or 500ms"))
}

#[cfg(test)]
mod tests;

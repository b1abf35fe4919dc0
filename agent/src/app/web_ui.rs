//! Prepares the web UI: its origin, its TLS certificate and its login sessions.

use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;

use super::error::{AppError, system_error};
use crate::config::Config;
use crate::pki::key_store::WEB_UI_DIR;
use crate::ui::certificate::{Pair, UiCertificate};
use crate::ui::sessions::Sessions;

/// Opens the web UI's session store, or returns `None` if this node has no web UI. The web UI uses TLS if the fleet
/// does (`uses_tls`).
pub(super) fn open_sessions(
    config: &Config,
    fleet: &str,
    uses_tls: bool,
) -> Result<Option<Sessions>, AppError> {
    let Some(listen) = config.listen.page else { return Ok(None) };
    let dir = config.data_dir.join(WEB_UI_DIR);
    let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
    created.map_err(system_error(format!("create {}", dir.display())))?;
    let certificate = match &config.page.files {
        _ if !uses_tls => None,
        Some((cert, key)) => {
            Some(UiCertificate::from_files(Pair { cert: cert.clone(), key: key.clone() })?)
        }
        None => Some(UiCertificate::self_signed(&dir, certificate_names(config, listen))?),
    };
    let scheme = if uses_tls { "https" } else { "http" };
    let origin = format!("{scheme}://{}", ui_host(config, listen));
    let sessions = Sessions::open(fleet, &dir.join("secret"), origin, certificate.map(Arc::new));
    sessions.map(Some).map_err(system_error(format!("store the session key in {}", dir.display())))
}

/// Returns the host and port at which browsers reach the web UI.
fn ui_host(config: &Config, listen: SocketAddr) -> String {
    match &config.page.name {
        Some(name) => format!("{name}:{}", listen.port()),
        None if listen.ip().is_unspecified() => {
            SocketAddr::new(config.advertise.grpc.ip(), listen.port()).to_string()
        }
        None => listen.to_string(),
    }
}

/// Returns all names and addresses under which the web UI may be opened. The first one is the certificate's subject.
fn certificate_names(config: &Config, listen: SocketAddr) -> Vec<String> {
    let addresses =
        config.addresses.iter().copied().chain([config.advertise.grpc.ip(), listen.ip()]);
    let addresses = addresses.filter(|it| !it.is_unspecified()).map(|it| it.to_string());
    let mut names = Vec::new();
    for name in config.page.name.iter().chain([&config.name]).cloned().chain(addresses) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ui_host_and_certificate_names_use_reachable_addresses() {
        let config = |extra_toml: &str| {
            let minimal_toml = "name = \"lvs-1\"\nroles = [\"director\"]\naddresses = [\"192.0.2.1\", \"2001:db8::1\"]\n";
            Config::read(&format!("{minimal_toml}{extra_toml}")).unwrap()
        };
        let cases = [
            ("[listen]\npage = \"0.0.0.0:7403\"", "192.0.2.1:7403"),
            ("[listen]\npage = \"[2001:db8::7]:443\"", "[2001:db8::7]:443"),
            (
                "[listen]\npage = \"[::]:7403\"\n[page]\nname = \"lvs.example.org\"",
                "lvs.example.org:7403",
            ),
        ];
        for (text, expected) in cases {
            let config = config(text);
            assert_eq!(ui_host(&config, config.listen.page.unwrap()), expected);
        }
        let named = config(cases[2].0);
        assert_eq!(
            certificate_names(&named, named.listen.page.unwrap()),
            ["lvs.example.org", "lvs-1", "192.0.2.1", "2001:db8::1"]
        );
    }
}

//! What the page needs before it is served: where it is, what browsers see, and who let them in.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;

use super::error::{AppError, system};
use crate::config::Config;
use crate::pki::key_store::PAGE;
use crate::ui::certificate::{Pair, UiCertificate};
use crate::ui::sessions::Sessions;

/// The way to the page of this node; `None`: it serves none. `certified`: the fleet has certificates, so the page has TLS.
pub(super) fn sessions(
    config: &Config,
    fleet: &str,
    certified: bool,
) -> Result<Option<Sessions>, AppError> {
    let Some(listen) = config.listen.page else { return Ok(None) };
    let dir = config.data_dir.join(PAGE);
    let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir);
    made.map_err(system(format!("create {}", dir.display())))?;
    let shown = match &config.page.files {
        _ if !certified => None,
        Some((cert, key)) => {
            Some(UiCertificate::given(Pair { cert: cert.clone(), key: key.clone() })?)
        }
        None => Some(UiCertificate::own(&dir, names(config, listen))?),
    };
    let scheme = if certified { "https" } else { "http" };
    let origin = format!("{scheme}://{}", host(config, listen));
    let failed =
        |error: io::Error| system(format!("store the session key in {}", dir.display()))(error);
    Sessions::open(fleet, &dir.join("secret"), origin, shown.map(Arc::new))
        .map(Some)
        .map_err(failed)
}

/// Where browsers find it.
fn host(config: &Config, listen: SocketAddr) -> String {
    match &config.page.name {
        Some(name) => format!("{name}:{}", listen.port()),
        None if listen.ip().is_unspecified() => {
            SocketAddr::new(config.advertise.grpc.ip(), listen.port()).to_string()
        }
        None => listen.to_string(),
    }
}

/// All that somebody may type; the first names the certificate.
fn names(config: &Config, listen: SocketAddr) -> Vec<String> {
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
    fn browsers_are_sent_where_they_get_an_answer() {
        let config = |more: &str| {
            let least = "name = \"lvs-1\"\nroles = [\"director\"]\naddresses = [\"192.0.2.1\", \"2001:db8::1\"]\n";
            Config::read(&format!("{least}{more}")).unwrap()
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
            assert_eq!(host(&config, config.listen.page.unwrap()), expected);
        }
        let named = config(cases[2].0);
        assert_eq!(
            names(&named, named.listen.page.unwrap()),
            ["lvs.example.org", "lvs-1", "192.0.2.1", "2001:db8::1"]
        );
    }
}

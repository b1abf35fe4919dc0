//! The login that whoever rotates the CA gets from the new one.

use std::path::PathBuf;

use lvsmesh_proto::v1;
use rcgen::{CertificateParams, KeyPair};

use crate::client::Client;
use crate::command::context;
use crate::config::file::File;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::tell;
use crate::private_file::write_private;
use crate::render::time;
use crate::tls::{Certificates, Pem};

/// A key that never leaves this machine, and the request for its certificate.
pub(super) struct Renewal {
    key: KeyPair,
    pub(super) request: Vec<u8>,
}

impl Renewal {
    pub(super) fn new() -> Result<Self, Failure> {
        let failed = |error: rcgen::Error| {
            Failure::new(Exit::Failed, format!("cannot generate a key: {error}"))
        };
        let key = KeyPair::generate().map_err(failed)?;
        let request = CertificateParams::default().serialize_request(&key).map_err(failed)?;
        Ok(Self { key, request: request.der().to_vec() })
    }

    /// Stores the login: in the context that was used, or else in a new file. Returns a client with it.
    pub(super) fn keep(
        self,
        answer: v1::CreateOperatorResponse,
        options: &Options,
        old: Client,
    ) -> Result<Client, Failure> {
        let operator = answer.operator.unwrap_or_default();
        let [ca, cert, key] =
            [answer.authority, answer.certificate, self.key.serialize_pem()].map(Pem::Text);
        let client = old.with_certificates(Certificates::read(&ca, &cert, &key)?);
        let mut login = File {
            endpoints: answer.endpoints,
            ca: Some(ca),
            cert: Some(cert),
            key: Some(key),
            insecure: false,
            fleet: answer.fleet,
            operator: operator.name.clone(),
            role: operator.role,
            until: time(operator.end_unix_ms),
        };
        if let Some((name, before)) =
            options.login().filter(|(_, before)| before.operator == operator.name)
        {
            login.endpoints = before.endpoints;
            context::own()?.keep(&name, &login)?;
            tell(&format!("context {name} has a new certificate for {}", operator.name));
        } else {
            let file = PathBuf::from(format!("{}-{}.login", operator.name, operator.id));
            write_private(&file, login.text().as_bytes()).map_err(|error| {
                Failure::new(Exit::Failed, format!("the rotation has started, but your new login cannot be written to {}: {error}", file.display()))
                    .hint("create another with `lvsctl operator create`, as root on a director")
            })?;
            tell(&format!(
                "your certificate will stop working when the old CA is retired; switch to the new certificate with `lvsctl login {}`",
                file.display()
            ));
        }
        Ok(client)
    }
}

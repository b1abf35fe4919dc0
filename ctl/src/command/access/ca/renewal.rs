//! Renews the login of the operator who rotates the CA, with a certificate from the new CA.

use std::path::PathBuf;

use lvsmesh_proto::v1;
use rcgen::KeyPair;

use crate::client::Client;
use crate::command::access::context;
use crate::command::access::operator::{generate_key, login_file};
use crate::error::Failure;
use crate::options::Options;
use crate::output::print_stderr;
use crate::private_file::write_private;
use crate::tls::{Certificates, Pem};

/// A new private key for the operator, which stays on this machine, and its certificate signing request.
pub(super) struct LoginRenewal {
    key: KeyPair,
    pub(super) csr: Vec<u8>,
}

impl LoginRenewal {
    pub(super) fn new() -> Result<Self, Failure> {
        generate_key().map(|(key, csr)| Self { key, csr })
    }

    /// Saves the renewed certificate and key in the current context, or else in a new file. Returns a client that uses
    /// them.
    pub(super) fn save_login(
        self,
        response: v1::CreateOperatorResponse,
        options: &Options,
        old_client: Client,
    ) -> Result<Client, Failure> {
        let mut login = login_file(&response, &self.key);
        let operator = response.operator.unwrap_or_default();
        let [ca, cert, key] =
            [response.authority, response.certificate, self.key.serialize_pem()].map(Pem::Text);
        let client = old_client.with_certificates(Certificates::read(&ca, &cert, &key)?);
        if let Some((name, old_login)) =
            options.active_login().filter(|(_, old_login)| old_login.operator == operator.name)
        {
            login.endpoints = old_login.endpoints;
            context::user_contexts()?.save(&name, &login)?;
            print_stderr(&format!("context {name} has a new certificate for {}", operator.name));
        } else {
            let file = PathBuf::from(format!("{}-{}.login", operator.name, operator.id));
            write_private(&file, login.to_yaml().as_bytes()).map_err(|error| {
                Failure::failed(format!(
                    "the rotation has started, but your new login cannot be written to {}: {error}",
                    file.display()
                ))
                .with_hint("create another with `lvsctl operator create`, as root on a director")
            })?;
            print_stderr(&format!(
                "your certificate will stop working when the old CA is retired; switch to the new certificate with `lvsctl login {}`",
                file.display()
            ));
        }
        Ok(client)
    }
}

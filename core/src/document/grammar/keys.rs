//! Keys that several maps share.

use super::default_values::literal;
use super::limits::INTERVAL;
use super::object_declarations::{Key, Kind};

pub(crate) const VERIFY: Key = Key::new("verify", Kind::Boolean, "Verify the server's certificate")
    .defaults_to(literal!(true));
pub(crate) const CA_FILE: Key =
    Key::new("ca_file", Kind::SecretFile, "CA certificates, PEM").default("the system's");
pub(crate) const CERT_FILE: Key =
    Key::new("cert_file", Kind::SecretFile, "Client certificate, PEM");
pub(crate) const KEY_FILE: Key =
    Key::new("key_file", Kind::SecretFile, "PEM file with the private key for `cert_file`");
pub(crate) const TOKEN_FILE: Key = Key::new("token_file", Kind::SecretFile, "Bearer token");
pub(crate) const USER_NAME: Key = Key::new("user", Kind::Text("name"), "User name");
pub(crate) const PASSWORD_FILE: Key =
    Key::new("password_file", Kind::SecretFile, "Password of `user`");
pub(crate) const POLL_INTERVAL: Key =
    Key::new("interval", Kind::Duration(&INTERVAL), "Polling interval").defaults_to(literal!("5s"));

//! The cryptography of every TLS connection.

use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};

#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but the certificates are made with it too"
)]
static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));

#[must_use]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::clone(&PROVIDER)
}

/// Makes [`crypto_provider`] the one of the libraries that configure TLS themselves.
pub fn install_crypto_provider() {
    // Fails only if a provider is already installed.
    drop(CryptoProvider::clone(&PROVIDER).install_default());
}

/// Starts the configuration of a client for TLS 1.2 and 1.3.
#[must_use]
#[expect(clippy::missing_panics_doc, reason = "the provider is fixed")]
pub fn client_config() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(crypto_provider());
    builder.with_safe_default_protocol_versions().expect("ring supports both versions")
}

/// Starts the configuration of a server for TLS 1.2 and 1.3.
#[must_use]
#[expect(clippy::missing_panics_doc, reason = "the provider is fixed")]
pub fn server_config() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    let builder = ServerConfig::builder_with_provider(crypto_provider());
    builder.with_safe_default_protocol_versions().expect("ring supports both versions")
}

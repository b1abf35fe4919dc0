//! The cryptography of every TLS connection.
//!
//! Members agree on post-quantum keys. All other clients offer only the classical groups, because some old servers and
//! middleboxes fail on the larger `ClientHello`.

use std::sync::{Arc, LazyLock};

use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs};
use rustls::{ClientConfig, ConfigBuilder, ServerConfig, WantsVerifier};

/// A rustls server chooses P-384 among these, so another first group would cost a round trip.
static CLASSICAL: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| with_groups(vec![SECP384R1, X25519, SECP256R1]));

static POST_QUANTUM: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| with_groups(vec![X25519MLKEM768, SECP384R1, X25519, SECP256R1]));

fn with_groups(kx_groups: Vec<&'static dyn SupportedKxGroup>) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider { kx_groups, ..aws_lc_rs::default_provider() })
}

/// Returns the provider with only the classical groups.
#[must_use]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::clone(&CLASSICAL)
}

/// Makes [`crypto_provider`] the one of the libraries that configure TLS themselves.
pub fn install_crypto_provider() {
    // Fails only if a provider is already installed.
    drop(CryptoProvider::clone(&CLASSICAL).install_default());
}

/// Starts the configuration of a client of an outside server, for TLS 1.2 and 1.3.
#[must_use]
pub fn client_config() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    client_config_with(&CLASSICAL)
}

/// Starts the configuration of a client of another member.
#[must_use]
pub fn member_client_config() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    client_config_with(&POST_QUANTUM)
}

fn client_config_with(
    provider: &Arc<CryptoProvider>,
) -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider));
    builder.with_safe_default_protocol_versions().expect("the provider supports both versions")
}

/// Starts the configuration of a server for TLS 1.2 and 1.3. It accepts post-quantum and classical groups.
#[must_use]
#[expect(clippy::missing_panics_doc, reason = "the provider is fixed")]
pub fn server_config() -> ConfigBuilder<ServerConfig, WantsVerifier> {
    let builder = ServerConfig::builder_with_provider(Arc::clone(&POST_QUANTUM));
    builder.with_safe_default_protocol_versions().expect("the provider supports both versions")
}

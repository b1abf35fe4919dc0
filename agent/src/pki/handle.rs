//! Shared handle for issuing, renewing and rotating certificates and keys.

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::lease::Timing;
use lvsmesh_core::membership::Change;
use lvsmesh_core::model::Member;

use super::issuer::Issuer;
use super::key_store::KeyStore;
use super::lease_keyring::LeaseKeyring;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::tls::credentials::Credentials;
use crate::transport::rate_limit::RateLimiter;

/// This node's certificates and keys. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Pki {
    pub fleet: FleetHandle,
    /// This node's certificate; `None` with `--insecure`.
    pub credentials: Option<Credentials>,
    /// The key store of the built-in CA; `None` with an external CA.
    pub keys: Option<KeyStore>,
    /// The HMAC keys of lease datagrams.
    pub lease_keyring: LeaseKeyring,
    /// Validity of the certificates that this node issues.
    pub certificate_lifetime: Duration,
    /// This node's lease timing, which it passes on to the machines that it admits.
    pub timing: Timing,
    /// Rate limit for clients without a certificate.
    pub rate_limit: RateLimiter,
}

impl Pki {
    /// Returns the CA with which the leader issues certificates. Real servers never have the CA key. A real server that
    /// leads, because no director can hold the VIPs, transfers leadership to a director.
    ///
    /// # Errors
    ///
    /// [`CallError::NotLeader`] if this node lacks the CA key. The caller retries, and succeeds at another leader or
    /// once this director has fetched the key.
    pub(crate) async fn issuer(&self, keys: &KeyStore) -> Result<Arc<Issuer>, CallError> {
        if let Some(issuer) = keys.issuer() {
            return Ok(issuer);
        }
        let successor = {
            let (state, status) = (self.fleet.applied_state(), self.fleet.raft.status.borrow());
            let is_director = state.member(self.fleet.identity.id).is_some_and(Member::is_director);
            let is_reachable_voter = |id| status.voters.contains(&id) && status.heard.contains(&id);
            let next = state
                .members()
                .find(|member| member.is_director() && is_reachable_voter(member.id));
            next.map(|member| member.id).filter(|_| status.settled && !is_director)
        };
        if let Some(director) = successor {
            tracing::info!(%director, "transferring leadership to a director, which can issue the requested certificate");
            let _result = self.fleet.raft.change(Change::HandOver(director)).await;
        }
        Err(CallError::NotLeader)
    }
}

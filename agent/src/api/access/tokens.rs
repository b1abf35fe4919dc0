//! `lvsctl token`: manages the join tokens of a fleet that uses the built-in CA.

use std::collections::BTreeSet;
use std::time::Duration;

use ipnet::IpNet;
use lvsmesh_core::command::{Command, Rejection};
use lvsmesh_core::model::{Member, Role};
use lvsmesh_core::pki::join_tokens::{Token, TokenRefusal};
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::Request;

use crate::api::reads::read_desired_state;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::membership::cluster_version::require_feature;
use crate::pki::handle::Pki;
use crate::pki::issuer::pin_of;
use crate::pki::join_token::JoinToken;
use crate::pki::key_store::KeyStore;
use crate::tls::fingerprint::Pin;

const MAX_TOKEN_LIFETIME: Duration = Duration::from_hours(366 * 24);
/// Maximum length of a node name pattern, in bytes.
const MAX_NAME_PATTERN_LEN: usize = 63;

pub(crate) async fn create_token(
    pki: &Pki,
    request: Request<v1::CreateTokenRequest>,
) -> Result<v1::CreateTokenResponse, CallError> {
    let keys = pki.keys.as_ref().ok_or(CallError::NoAuthority)?;
    // Not safe to retry, because the first token would stay valid although its text was lost.
    let context = CallContext::for_non_idempotent_call(&request);
    let message = request.into_inner();
    let template = parse_token_template(&message)?;
    if template.is_ephemeral {
        require_feature(&pki.fleet.applied_state(), Feature::SHARED_FLEET, "ephemeral")?;
    }
    let on_leader = || async {
        let (token, join_token) =
            issue_token(&pki.fleet, keys, &context, &template, message.lifetime_ms).await?;
        Ok(v1::CreateTokenResponse {
            token: Some((&token).into()),
            text: join_token.to_string(),
            address: join_address(&pki.fleet),
            tracked_processes: Vec::new(),
        })
    };
    let mut response = pki
        .fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.create_token(request).await
        })
        .await?;
    let is_director =
        pki.fleet.applied_state().member(pki.fleet.identity.id).is_some_and(Member::is_director);
    if is_director && template.roles.contains(&Role::Director) {
        response.tracked_processes = pki.fleet.local.tracked_processes();
    }
    Ok(response)
}

/// Creates a token with the roles, uses and limits of `template`. Runs on the leader.
async fn issue_token(
    fleet: &FleetHandle,
    keys: &KeyStore,
    context: &CallContext,
    template: &Token,
    lifetime_ms: u64,
) -> Result<(Token, JoinToken), CallError> {
    let signer = fleet.applied_state().authorities().signer().map(|authority| authority.pin.into());
    let pin = signer.map_or_else(|| read_ca_pin(keys), Ok)?;
    let join_token = JoinToken::generate(pin).map_err(|error| CallError::Internal {
        doing: "generate a token",
        reason: error.to_string(),
    })?;
    let unix_ms = unix_ms();
    let token = Token {
        id: join_token.id.clone(),
        hash: join_token.secret.hash(),
        end_ms: unix_ms.saturating_add(lifetime_ms),
        author: context.author.clone(),
        ..template.clone()
    };
    let command = Command::CreateToken { token: token.clone(), unix_ms };
    let description = format!("token create {}: {}", token.id, describe_token(&token));
    fleet.propose_audited(context, description, command).await?;
    tracing::info!(token = token.id, author = token.author, "join token created");
    Ok((token, join_token))
}

/// Creates a token that admits this member's name and roles once, within a minute. Runs on the leader.
pub(crate) async fn issue_rejoin_token(
    fleet: &FleetHandle,
    keys: &KeyStore,
    context: &CallContext,
    member: &Member,
) -> Result<JoinToken, CallError> {
    let roles = member.roles.iter().map(|role| match role {
        Role::Director => "director".to_owned(),
        Role::RealServer => "realserver".to_owned(),
    });
    let request = v1::CreateTokenRequest {
        roles: roles.collect(),
        uses: 1,
        lifetime_ms: 60_000,
        names: member.name.clone(),
        ephemeral: member.is_ephemeral,
        ..v1::CreateTokenRequest::default()
    };
    let template = parse_token_template(&request)?;
    let (_, token) = issue_token(fleet, keys, context, &template, request.lifetime_ms).await?;
    Ok(token)
}

/// Returns the gRPC address of the director that a new node should contact. Prefers this node, because another director
/// may be the dead one that is being replaced.
fn join_address(fleet: &FleetHandle) -> String {
    let state = fleet.applied_state();
    let director =
        state.members().filter(|it| it.is_director()).min_by_key(|it| it.id != fleet.identity.id);
    director.map_or_default(|member| member.grpc.to_string())
}

fn read_ca_pin(keys: &KeyStore) -> Result<Pin, CallError> {
    let file = keys.files().ca;
    let ca_pin = std::fs::read_to_string(&file).ok().and_then(|pem| pin_of(&pem));
    ca_pin.ok_or_else(|| CallError::Internal {
        doing: "read the CA certificate",
        reason: file.display().to_string(),
    })
}

/// Describes a token for the audit log, such as `2 uses for a director`.
fn describe_token(token: &Token) -> String {
    let role = match token.roles.contains(&Role::Director) {
        true => "a director",
        false if token.is_ephemeral => "an ephemeral realserver",
        false => "a realserver",
    };
    let uses = if token.uses == 1 { "use" } else { "uses" };
    format!("{} {uses} for {role}", token.uses)
}

/// Validates the request and returns a token without the fields that the leader fills in.
fn parse_token_template(message: &v1::CreateTokenRequest) -> Result<Token, CallError> {
    let invalid = |field, reason: String| Err(CallError::Field { field, reason });
    let mut roles = BTreeSet::new();
    for role_name in &message.roles {
        roles.insert(match role_name.as_str() {
            "director" => Role::Director,
            "realserver" => Role::RealServer,
            _ => {
                let reason =
                    format!("invalid role `{role_name}`: expected `director` or `realserver`");
                return invalid("roles", reason);
            }
        });
    }
    if roles.is_empty() {
        return invalid("roles", "at least one role is required".to_owned());
    }
    if message.ephemeral && roles.contains(&Role::Director) {
        return invalid("ephemeral", "only real servers can be ephemeral".to_owned());
    }
    if message.uses == 0 {
        return invalid("uses", "the token must allow at least 1 use".to_owned());
    }
    if message.lifetime_ms == 0 || u128::from(message.lifetime_ms) > MAX_TOKEN_LIFETIME.as_millis()
    {
        return invalid("lifetime_ms", "a token is valid for at most 366 days".to_owned());
    }
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '*';
    if message.names.len() > MAX_NAME_PATTERN_LEN || !message.names.chars().all(is_allowed) {
        let reason = format!(
            "invalid name pattern `{}`: expected up to {MAX_NAME_PATTERN_LEN} characters of a-z, 0-9, `-` and `*`",
            message.names
        );
        return invalid("names", reason);
    }
    let from = match message.from.as_str() {
        "" => None,
        text => Some(parse_network(text).ok_or_else(|| {
            let reason =
                format!("invalid network `{text}`: expected CIDR notation, such as 192.0.2.0/24");
            CallError::Field { field: "from", reason }
        })?),
    };
    Ok(Token {
        id: String::new(),
        hash: [0; 32],
        roles,
        uses: message.uses,
        is_shared: false,
        end_ms: 0,
        names: message.names.clone(),
        from,
        author: String::new(),
        is_ephemeral: message.ephemeral,
    })
}

/// Parses a network in CIDR notation, or a single address.
fn parse_network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<std::net::IpAddr>().ok().map(IpNet::from))
}

pub(crate) async fn list_tokens(
    pki: &Pki,
    request: Request<v1::ListTokensRequest>,
) -> Result<v1::ListTokensResponse, CallError> {
    if pki.keys.is_none() {
        return Err(CallError::NoAuthority);
    }
    let (response, stale) = read_desired_state::read_from_leader_or_local(
        &pki.fleet,
        CallContext::for_idempotent_call(&request),
        request.get_ref(),
        |state| {
            let tokens = state.join_tokens().tokens().map(Into::into).collect();
            Ok(v1::ListTokensResponse { tokens, stale: false })
        },
        async |mut leader, request| leader.list_tokens(request).await,
    )
    .await?;
    Ok(v1::ListTokensResponse { stale: stale || response.stale, ..response })
}

pub(crate) async fn revoke_token(
    pki: &Pki,
    request: Request<v1::RevokeTokenRequest>,
) -> Result<v1::RevokeTokenResponse, CallError> {
    if pki.keys.is_none() {
        return Err(CallError::NoAuthority);
    }
    let context = CallContext::for_non_idempotent_call(&request);
    let message = request.into_inner();
    let on_leader = || async {
        let command = Command::RevokeToken { id: message.id.clone() };
        let description = format!("token revoke {}", message.id);
        pki.fleet
            .propose_audited(&context, description, command)
            .await
            .map_err(map_unknown_token)?;
        tracing::info!(token = message.id, author = context.author, "token revoked");
        Ok(v1::RevokeTokenResponse {})
    };
    pki.fleet
        .call_leader(&context, &message, on_leader, async |mut leader, request| {
            leader.revoke_token(request).await
        })
        .await
}

/// Converts the rejection for an unknown token, which is worded for a joining node, into a not-found error.
fn map_unknown_token(error: CallError) -> CallError {
    if let CallError::Rejected(Rejection::Token(TokenRefusal::Unknown { id })) = error {
        return CallError::UnknownToken { id };
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_token_request_error_names_the_field() {
        let valid = || v1::CreateTokenRequest {
            ephemeral: false,
            roles: vec!["realserver".into()],
            uses: 1,
            lifetime_ms: 1000,
            names: "web-*".into(),
            from: "192.0.2.7".into(),
        };
        assert_eq!(
            parse_token_template(&valid()).unwrap().from,
            Some("192.0.2.7/32".parse().unwrap())
        );
        #[rustfmt::skip]
        let cases = [
            ("roles",       v1::CreateTokenRequest { roles: vec![], ..valid() }),
            ("roles",       v1::CreateTokenRequest { roles: vec!["boss".into()], ..valid() }),
            ("uses",        v1::CreateTokenRequest { uses: 0, ..valid() }),
            ("lifetime_ms", v1::CreateTokenRequest { lifetime_ms: 0, ..valid() }),
            ("lifetime_ms", v1::CreateTokenRequest { lifetime_ms: u64::MAX, ..valid() }),
            ("names",       v1::CreateTokenRequest { names: "Web".into(), ..valid() }),
            ("from",        v1::CreateTokenRequest { from: "here".into(), ..valid() }),
        ];
        for (expected, message) in cases {
            let Err(CallError::Field { field, .. }) = parse_token_template(&message) else {
                panic!("{message:?} was taken")
            };
            assert_eq!(field, expected);
        }
    }
}

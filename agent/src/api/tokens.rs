//! `lvsctl token`: who may join a fleet that makes its own certificates.

use std::collections::BTreeSet;
use std::time::Duration;

use ipnet::IpNet;
use lvsmesh_core::command::{Command, Rejection};
use lvsmesh_core::model::{Member, Role};
use lvsmesh_core::pki::join_tokens::{Token, TokenRefusal};
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::{Request, Response};

use super::read_desired_state;
use crate::fleet::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::pki::handle::Pki;
use crate::pki::issuer::pin_of;
use crate::pki::join_token::JoinToken;
use crate::pki::key_store::KeyStore;
use crate::tls::fingerprint::Pin;

/// Longest life of a token.
const LONGEST: Duration = Duration::from_secs(366 * 24 * 60 * 60);
/// Of a pattern for names, in bytes.
const LONGEST_PATTERN: usize = 63;

pub(super) async fn create(
    pki: &Pki,
    request: Request<v1::CreateTokenRequest>,
) -> Result<v1::CreateTokenResponse, CallError> {
    let keys = pki.keys.as_ref().ok_or(CallError::NoAuthority)?;
    // Not repeatable: nobody would have the text of the first one.
    let context = CallContext::from_call(&request, "", false);
    let message = request.into_inner();
    let wish = wish(&message)?;
    pki.fleet
        .leader
        .call(
            &context,
            || async {
                let (token, ticket) =
                    issue(&pki.fleet, keys, &context, &wish, message.lifetime_ms).await?;
                Ok(v1::CreateTokenResponse {
                    token: Some((&token).into()),
                    text: ticket.to_string(),
                    address: address(&pki.fleet),
                })
            },
            async |channels, address| {
                channels
                    .control_client(address)
                    .create_token(context.request(message.clone()))
                    .await
                    .map(Response::into_inner)
            },
        )
        .await
}

/// On the leader: makes a token with the roles, uses and limits of `wish`.
async fn issue(
    fleet: &FleetHandle,
    keys: &KeyStore,
    context: &CallContext,
    wish: &Token,
    lifetime_ms: u64,
) -> Result<(Token, JoinToken), CallError> {
    let signer = fleet.applied().authorities().signer().map(|one| one.pin.into());
    let pin = signer.map_or_else(|| pin(keys), Ok)?;
    let ticket = JoinToken::draw(pin).map_err(|error| CallError::Internal {
        doing: "generate a token",
        reason: error.to_string(),
    })?;
    let unix_ms = unix_ms();
    let token = Token {
        id: ticket.id.clone(),
        hash: ticket.secret.hash(),
        end_ms: unix_ms.saturating_add(lifetime_ms),
        author: context.author.clone(),
        ..wish.clone()
    };
    let command = Command::CreateToken { token: token.clone(), unix_ms };
    let what = format!("token create {}: {}", token.id, purpose(&token));
    fleet.propose_for(context, what, command).await?;
    tracing::info!(token = token.id, author = token.author, "join token created");
    Ok((token, ticket))
}

/// On the leader: makes a token that admits this member's name and roles once, within a minute.
pub(super) async fn for_member(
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
        ..v1::CreateTokenRequest::default()
    };
    Ok(issue(fleet, keys, context, &wish(&request)?, request.lifetime_ms).await?.1)
}

/// Of a director; this one if possible, because another may be the dead one that the token is to replace.
fn address(fleet: &FleetHandle) -> String {
    let state = fleet.applied();
    let director =
        state.members().filter(|it| it.is_director()).min_by_key(|it| it.id != fleet.identity.id);
    director.map_or_else(String::new, |member| member.grpc.to_string())
}

fn pin(keys: &KeyStore) -> Result<Pin, CallError> {
    let file = keys.files().ca;
    let read = std::fs::read_to_string(&file).ok().and_then(|pem| pin_of(&pem));
    read.ok_or_else(|| CallError::Internal {
        doing: "read the CA certificate",
        reason: file.display().to_string(),
    })
}

/// `2 uses for a director`.
fn purpose(token: &Token) -> String {
    let whom = match token.roles.contains(&Role::Director) {
        true => "a director",
        false => "a realserver",
    };
    let uses = if token.uses == 1 { "use" } else { "uses" };
    format!("{} {uses} for {whom}", token.uses)
}

/// What is asked for, without what only the leader can say.
fn wish(message: &v1::CreateTokenRequest) -> Result<Token, CallError> {
    let wrong = |field, reason: String| Err(CallError::Field { field, reason });
    let mut roles = BTreeSet::new();
    for word in &message.roles {
        roles.insert(match word.as_str() {
            "director" => Role::Director,
            "realserver" => Role::RealServer,
            _ => {
                let reason = format!("invalid role `{word}`: expected `director` or `realserver`");
                return wrong("roles", reason);
            }
        });
    }
    if roles.is_empty() {
        return wrong("roles", "at least one role is required".to_owned());
    }
    if message.uses == 0 {
        return wrong("uses", "the token must allow at least 1 use".to_owned());
    }
    if message.lifetime_ms == 0 || u128::from(message.lifetime_ms) > LONGEST.as_millis() {
        return wrong("lifetime_ms", "a token is valid for at most 366 days".to_owned());
    }
    let legal = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '*';
    if message.names.len() > LONGEST_PATTERN || !message.names.chars().all(legal) {
        let reason = format!(
            "invalid name pattern `{}`: expected up to {LONGEST_PATTERN} characters of a-z, 0-9, `-` and `*`",
            message.names
        );
        return wrong("names", reason);
    }
    let from = match message.from.as_str() {
        "" => None,
        text => match network(text) {
            Some(network) => Some(network),
            None => {
                return wrong(
                    "from",
                    format!(
                        "invalid network `{text}`: expected CIDR notation, such as 192.0.2.0/24"
                    ),
                );
            }
        },
    };
    Ok(Token {
        id: String::new(),
        hash: [0; 32],
        roles,
        uses: message.uses,
        end_ms: 0,
        names: message.names.clone(),
        from,
        author: String::new(),
    })
}

/// A network, or a single address.
fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<std::net::IpAddr>().ok().map(IpNet::from))
}

pub(super) async fn list(
    pki: &Pki,
    request: Request<v1::ListTokensRequest>,
) -> Result<v1::ListTokensResponse, CallError> {
    if pki.keys.is_none() {
        return Err(CallError::NoAuthority);
    }
    let (answer, stale) = read_desired_state::read(
        &pki.fleet,
        CallContext::from_call(&request, "", true),
        |state| {
            let tokens = state.join_tokens().tokens().map(Into::into).collect();
            Ok(v1::ListTokensResponse { tokens, stale: false })
        },
        async |channels, address, context| {
            let request = context.request(v1::ListTokensRequest {});
            channels.control_client(address).list_tokens(request).await.map(Response::into_inner)
        },
    )
    .await?;
    Ok(v1::ListTokensResponse { stale, ..answer })
}

pub(super) async fn revoke(
    pki: &Pki,
    request: Request<v1::RevokeTokenRequest>,
) -> Result<v1::RevokeTokenResponse, CallError> {
    if pki.keys.is_none() {
        return Err(CallError::NoAuthority);
    }
    let context = CallContext::from_call(&request, "", false);
    let message = request.into_inner();
    pki.fleet
        .leader
        .call(
            &context,
            || async {
                let command = Command::RevokeToken { id: message.id.clone() };
                let what = format!("token revoke {}", message.id);
                pki.fleet.propose_for(&context, what, command).await.map_err(unknown)?;
                tracing::info!(token = message.id, author = context.author, "token revoked");
                Ok(v1::RevokeTokenResponse {})
            },
            async |channels, address| {
                channels
                    .control_client(address)
                    .revoke_token(context.request(message.clone()))
                    .await
                    .map(Response::into_inner)
            },
        )
        .await
}

/// To who joins, a token that is not there is a refusal; to who revokes it, it is one that cannot be found.
fn unknown(error: CallError) -> CallError {
    if let CallError::Rejected(Rejection::Token(TokenRefusal::Unknown { id })) = error {
        return CallError::UnknownToken { id };
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wish_that_no_token_can_fulfil_names_its_field() {
        let good = || v1::CreateTokenRequest {
            roles: vec!["realserver".into()],
            uses: 1,
            lifetime_ms: 1000,
            names: "web-*".into(),
            from: "192.0.2.7".into(),
        };
        assert_eq!(wish(&good()).unwrap().from, Some("192.0.2.7/32".parse().unwrap()));
        #[rustfmt::skip]
        let cases = [
            ("roles",       v1::CreateTokenRequest { roles: vec![], ..good() }),
            ("roles",       v1::CreateTokenRequest { roles: vec!["boss".into()], ..good() }),
            ("uses",        v1::CreateTokenRequest { uses: 0, ..good() }),
            ("lifetime_ms", v1::CreateTokenRequest { lifetime_ms: 0, ..good() }),
            ("lifetime_ms", v1::CreateTokenRequest { lifetime_ms: u64::MAX, ..good() }),
            ("names",       v1::CreateTokenRequest { names: "Web".into(), ..good() }),
            ("from",        v1::CreateTokenRequest { from: "here".into(), ..good() }),
        ];
        for (expected, message) in cases {
            let Err(CallError::Field { field, .. }) = wish(&message) else {
                panic!("{message:?} was taken")
            };
            assert_eq!(field, expected);
        }
    }
}

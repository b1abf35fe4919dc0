//! Decides whether a joining machine may replace the member that has its name.

use crate::command::Candidate;
use crate::model::Member;
use crate::pki::join_tokens::Token;

/// How a join was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JoinMode {
    /// By `[join]` in `agent.toml`.
    Automatic,
    /// By `lvs-agent join`, which a script may run too.
    Command,
    /// By `lvs-agent join --replace`.
    Replace,
}

/// Whether `candidate` may replace `member`, whose agent is not running. `token` is `None` without the built-in CA.
///
/// At the same address, the candidate is that machine with a new disk. At another address, it may as well be a second
/// machine with the same host name, while the member only reboots. That takes an admin's decision about this machine,
/// which a token for many machines is not.
#[must_use]
pub fn may_replace(
    member: &Member,
    candidate: &Candidate,
    mode: JoinMode,
    token: Option<&Token>,
) -> bool {
    let is_for_one = |token: &Token| token.uses == 1 && !token.is_shared;
    member.grpc == candidate.grpc
        || match mode {
            JoinMode::Automatic => {
                token.is_some_and(|it| is_for_one(it) && it.names == member.name)
            }
            JoinMode::Command => token.is_none_or(is_for_one),
            JoinMode::Replace => true,
        }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::model::{NodeId, Role};

    fn candidate_at(last_octet: u8) -> Candidate {
        let grpc = SocketAddr::from(([192, 0, 2, last_octet], 7400));
        let (name, roles) = ("lvs-1".into(), [Role::Director].into());
        Candidate { name, roles, addresses: vec![grpc.ip()], grpc, lease: grpc }
    }

    #[test]
    fn replacement_from_another_address_needs_an_admin() {
        let Candidate { name, roles, addresses, grpc, lease } = candidate_at(1);
        let member =
            Member { id: NodeId(1), name, roles, addresses, grpc, lease, is_ephemeral: false };
        let token_with = |(uses, names): (u32, &str)| Token {
            id: "abcd".into(),
            hash: [0; 32],
            roles: member.roles.clone(),
            uses,
            is_shared: false,
            end_ms: 0,
            names: names.into(),
            from: None,
            author: "operator/ann".into(),
            is_ephemeral: false,
        };
        #[rustfmt::skip]
        let cases = [
            // mode                 uses and names          allowed from another address
            (JoinMode::Automatic,   None,                   false),
            (JoinMode::Automatic,   Some((100, "")),        false),
            (JoinMode::Automatic,   Some((1, "")),          false),
            (JoinMode::Automatic,   Some((1, "lvs-*")),     false),
            (JoinMode::Automatic,   Some((100, "lvs-1")),   false),
            (JoinMode::Automatic,   Some((1, "lvs-1")),     true),
            (JoinMode::Command,     None,                   true),
            (JoinMode::Command,     Some((100, "")),        false),
            (JoinMode::Command,     Some((1, "")),          true),
            (JoinMode::Replace,     Some((100, "")),        true),
        ];
        for (mode, limits, expected) in cases {
            let token = limits.map(token_with);
            let is_allowed = |at| may_replace(&member, &candidate_at(at), mode, token.as_ref());
            assert_eq!((is_allowed(1), is_allowed(2)), (true, expected), "{mode:?} {limits:?}");
            let last_use = Token { is_shared: true, ..token_with((1, "lvs-1")) };
            assert_eq!(
                may_replace(&member, &candidate_at(2), mode, Some(&last_use)),
                mode == JoinMode::Replace
            );
        }
    }
}

//! Tokens.

use lvsmesh_proto::v1::{CreateTokenResponse, Token};

use super::Align::{Left, Right};
use super::{columns, dash, time};

/// One line a token.
pub(crate) fn table(tokens: &[Token]) -> String {
    let rows: Vec<[String; 7]> = tokens
        .iter()
        .map(|token| {
            [
                token.id.clone(),
                token.roles.join(", "),
                token.uses.to_string(),
                time(token.end_unix_ms),
                dash(&token.names),
                dash(&token.from),
                token.author.clone(),
            ]
        })
        .collect();
    let headings = [
        ("TOKEN", Left),
        ("ROLES", Left),
        ("USES", Right),
        ("EXPIRES", Left),
        ("NAMES", Left),
        ("FROM", Left),
        ("CREATED BY", Left),
    ];
    columns(headings, &rows, "")
}

/// What a new machine has to run. A port is named if it is another than the usual one.
pub(crate) fn command(answer: &CreateTokenResponse) -> String {
    let address = match answer.address.strip_suffix(":7400") {
        Some(address) => address.trim_matches(['[', ']']),
        None => &answer.address,
    };
    format!("lvs-agent join {address} --token {}\n", answer.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_says_what_it_is_good_for() {
        let token = Token {
            id: "aqcd2mzw".into(),
            roles: vec!["director".into(), "realserver".into()],
            uses: 3,
            end_unix_ms: 1_767_225_599_000,
            names: "lvs-*".into(),
            from: String::new(),
            author: "local/lvs-1".into(),
        };
        insta::assert_snapshot!(table(std::slice::from_ref(&token)), @r"
        TOKEN     ROLES                 USES  EXPIRES               NAMES  FROM  CREATED BY
        aqcd2mzw  director, realserver     3  2025-12-31T23:59:59Z  lvs-*  -     local/lvs-1
        ");
        for (address, shown) in [
            ("192.0.2.1:7400", "192.0.2.1"),
            ("192.0.2.1:7500", "192.0.2.1:7500"),
            ("[2001:db8::1]:7400", "2001:db8::1"),
            ("[2001:db8::1]:7500", "[2001:db8::1]:7500"),
        ] {
            let answer = CreateTokenResponse {
                token: Some(token.clone()),
                text: "lvsmesh-a-b-c".into(),
                address: address.into(),
            };
            assert_eq!(command(&answer), format!("lvs-agent join {shown} --token lvsmesh-a-b-c\n"));
        }
    }
}

//! Output of `lvsctl token`.

use lvsmesh_proto::v1::{CreateTokenResponse, Token};

use super::Align::{Left, Right};
use super::{format_columns, or_dash, time};

pub(crate) fn render_table(tokens: &[Token]) -> String {
    let rows: Vec<[String; 7]> = tokens
        .iter()
        .map(|token| {
            [
                token.id.clone(),
                token.roles.join(", "),
                token.uses.to_string(),
                time(token.end_unix_ms),
                or_dash(&token.names),
                or_dash(&token.from),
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
    format_columns(headings, &rows, "")
}

/// Returns the command that a new machine runs to join. The default port is omitted.
pub(crate) fn join_command(response: &CreateTokenResponse) -> String {
    let address = match response.address.strip_suffix(":7400") {
        Some(address) => address.trim_matches(['[', ']']),
        None => &response.address,
    };
    format!("lvs-agent join {address} --token {}\n", response.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_table_and_join_command_are_rendered() {
        let token = Token {
            id: "aqcd2mzw".into(),
            roles: vec!["director".into(), "realserver".into()],
            uses: 3,
            end_unix_ms: 1_767_225_599_000,
            names: "lvs-*".into(),
            from: String::new(),
            author: "local/lvs-1".into(),
        };
        insta::assert_snapshot!(render_table(std::slice::from_ref(&token)), @r"
        TOKEN     ROLES                 USES  EXPIRES               NAMES  FROM  CREATED BY
        aqcd2mzw  director, realserver     3  2025-12-31T23:59:59Z  lvs-*  -     local/lvs-1
        ");
        for (address, expected) in [
            ("192.0.2.1:7400", "192.0.2.1"),
            ("192.0.2.1:7500", "192.0.2.1:7500"),
            ("[2001:db8::1]:7400", "2001:db8::1"),
            ("[2001:db8::1]:7500", "[2001:db8::1]:7500"),
        ] {
            let response = CreateTokenResponse {
                token: Some(token.clone()),
                text: "lvsmesh-a-b-c".into(),
                address: address.into(),
            };
            assert_eq!(
                join_command(&response),
                format!("lvs-agent join {expected} --token lvsmesh-a-b-c\n")
            );
        }
    }
}

//! Output of `lvsctl token`.

use lvsmesh_common::shell;
use lvsmesh_proto::v1::{CreateTokenResponse, Token};

use super::Align::{Left, Right};
use super::{format_columns, or_dash, time};

pub(crate) fn render_table(tokens: &[Token]) -> String {
    let row = |token: &Token| {
        [
            token.id.clone(),
            token.roles.join(", ") + if token.ephemeral { " (ephemeral)" } else { "" },
            token.uses.to_string(),
            time(token.end_unix_ms),
            or_dash(&token.names),
            or_dash(&token.from),
            token.author.clone(),
        ]
    };
    let rows: Vec<[String; 7]> = tokens.iter().map(row).collect();
    let headings = [
        ("TOKEN", Left),
        ("ROLES", Left),
        ("USES", Right),
        ("EXPIRES", Left),
        ("NAMES", Left),
        ("FROM", Left),
        ("CREATED BY", Left),
    ];
    format_columns(headings, &rows)
}

/// Returns the command that a new machine runs to join. The default port is omitted.
pub(crate) fn join_command(response: &CreateTokenResponse) -> String {
    let address = match response.address.strip_suffix(":7400") {
        Some(address) => address.trim_matches(['[', ']']),
        None => &response.address,
    };
    let mut command = format!("lvs-agent join {address} --token {}", response.text);
    for process in &response.tracked_processes {
        let separator = if process.starts_with('-') { '=' } else { ' ' };
        command += &format!(" --track-process{separator}{}", shell::quote(process));
    }
    // A machine with tracked items would otherwise join only as a director.
    let roles = response.token.as_ref().map_or_default(|it| it.roles.as_slice());
    if roles.len() > 1 && !response.tracked_processes.is_empty() {
        command += &format!(" --roles {}", roles.join(","));
    }
    command + " --start\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_table_and_join_command_are_rendered() {
        let token = Token {
            id: "aqcd2mzw".into(),
            ephemeral: false,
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
                tracked_processes: Vec::new(),
            };
            assert_eq!(
                join_command(&response),
                format!("lvs-agent join {expected} --token lvsmesh-a-b-c --start\n")
            );
        }
    }

    #[test]
    fn join_command_has_the_tracked_processes_and_keeps_both_roles() {
        let command = |roles: &[&str]| {
            let roles = roles.iter().map(|it| (*it).to_owned()).collect();
            join_command(&CreateTokenResponse {
                token: Some(Token { roles, ..Token::default() }),
                text: "T".into(),
                address: "192.0.2.1:7400".into(),
                tracked_processes: vec!["haproxy".into(), "-a b".into()],
            })
        };
        let expected =
            "lvs-agent join 192.0.2.1 --token T --track-process haproxy --track-process='-a b'";
        assert_eq!(command(&["director"]), format!("{expected} --start\n"));
        assert_eq!(
            command(&["director", "realserver"]),
            format!("{expected} --roles director,realserver --start\n")
        );
    }
}

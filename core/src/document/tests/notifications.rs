use super::*;

fn tree_with_notifications(notifications: Value) -> Value {
    let mut tree = minimal_tree();
    set_path(&mut tree, "fleet.notifications", Some(notifications));
    tree
}

#[test]
fn minimal_mail_settings_decode_with_default_or_explicit_port() {
    let mail = |tree: &Value| decode(tree).unwrap().fleet.notifications.mail.unwrap();
    let minimal = tree!({ to: ["ops@example.org"], from: "lvs@example.org", server: "mail" });
    let decoded = mail(&tree_with_notifications(
        tree!({ mail: { to: ["a@b"], from: "c@d", server: "mail:26", tls: "tls" } }),
    ));
    assert_eq!((decoded.server.as_str(), decoded.port(), decoded.verify), ("mail", 26, true));
    #[rustfmt::skip]
    let servers = [
        ("mail.example.org",    "mail.example.org", 25),
        ("mail.example.org:26", "mail.example.org", 26),
        ("192.0.2.25",          "192.0.2.25",       25),
        ("192.0.2.25:26",       "192.0.2.25",       26),
        ("2001:db8::25",        "2001:db8::25",     25),
        ("[2001:db8::25]:26",   "2001:db8::25",     26),
    ];
    for (input, server, port) in servers {
        let mut tree = tree_with_notifications(Value::Map(vec![("mail".into(), minimal.clone())]));
        set_path(&mut tree, "fleet.notifications.mail.server", Some(input.into()));
        let mail = mail(&tree);
        assert_eq!((mail.server.as_str(), mail.port()), (server, port), "{input}");
        assert_eq!(mail.shown_server(), input);
    }
    assert_eq!(
        [587, 465],
        [model::MailTls::Starttls, model::MailTls::Tls].map(model::MailTls::port)
    );
}

#[test]
fn invalid_mail_and_webhook_settings_are_rejected() {
    let mut text = String::new();
    for notifications in [
        tree!({ mail: {} }),
        tree!({ mail: { to: [], from: "Ops <ops@b>", server: "mail:0" } }),
        tree!({ mail: { to: ["ops", "a@b", "a@b"], from: ".x@b", server: "a b", helo: "a b" } }),
        tree!({ mail: { to: ["a@b"], from: "c@d", server: "e", user: "f", timeout: "1h" } }),
        tree!({ mail: { to: ["a@b"], from: "c@d", server: "e", user: "f", password_file: "/g" } }),
        tree!({ mail: { to: ["a@b"], from: "c@d", server: "e", password_file: "g", tls: "ssl" } }),
        tree!({ mail: { to: ["a@b"], from: "c@d", server: "e", verify: false } }),
        tree!({ webhooks: [{ url: "ftp://a/b" }, { url: "http://u:p@a" }] }),
        tree!({ webhooks: [{ url: "http://a", verify: false }, { url: "http://a", token: "x" }] }),
    ] {
        text += &fault_lines(&tree_with_notifications(notifications));
        text.push('\n');
    }
    assert_snapshot!(text, @r#"
    fleet.notifications.mail.to: is missing
    fleet.notifications.mail.from: is missing
    fleet.notifications.mail.server: is missing
    fleet.notifications.mail.server: invalid mail server "mail:0"; use `HOST` or `HOST:PORT`, such as `mail.example.org:587`
    fleet.notifications.mail.to: 0 recipients: expected 1 to 50
    fleet.notifications.mail.from: invalid mail address "Ops <ops@b>"; use only the address, such as `ops@example.org`
    fleet.notifications.mail.server: invalid mail server "a b"; use `HOST` or `HOST:PORT`, such as `mail.example.org:587`
    fleet.notifications.mail.to[0]: invalid mail address "ops"; use only the address, such as `ops@example.org`
    fleet.notifications.mail.to[2]: a@b is listed twice
    fleet.notifications.mail.from: invalid mail address ".x@b"; use only the address, such as `ops@example.org`
    fleet.notifications.mail.helo: invalid host name "a b"
    fleet.notifications.mail.user: requires `password_file`; set it to a file on the directors that contains the password
    fleet.notifications.mail.timeout: 1h is outside 1s to 5m
    fleet.notifications.mail.user: the password would be sent unencrypted; set `tls: starttls` or `tls: tls`
    fleet.notifications.mail.tls: invalid TLS mode "ssl"; expected one of `none`, `starttls`, `tls`
    fleet.notifications.mail.password_file: requires `user`; set `user` to the SMTP user name
    fleet.notifications.mail.verify: has no effect without `tls`; remove it, or set `tls: starttls` or `tls: tls`
    fleet.notifications.webhooks[0].url: invalid URL; use `http://HOST/PATH` or `https://HOST:PORT/PATH`; put credentials in the file named by `token_file`
    fleet.notifications.webhooks[1].url: invalid URL; use `http://HOST/PATH` or `https://HOST:PORT/PATH`; put credentials in the file named by `token_file`
    fleet.notifications.webhooks[1].token: unknown key; did you mean "token_file"?
    fleet.notifications.webhooks[0].verify: only valid with `https` URLs
    fleet.notifications.webhooks[1].url: the URL is listed twice
    "#);
}

#[test]
fn notification_changes_appear_in_change_summary() {
    let documents = [
        tree!({}),
        tree!({ mail: { to: ["a@b"], from: "c@d", server: "e" }, webhooks: [{ url: "http://a/b" }] }),
        tree!({ mail: { to: ["a@b", "x@b"], from: "c@d", server: "e:26", tls: "starttls", timeout: "9s" },
            webhooks: [{ url: "https://a/b", verify: false, token_file: "/t" }] }),
    ];
    let documents = documents.map(|tree| decode(&tree_with_notifications(tree)).unwrap());
    let lines: Vec<String> =
        documents.windows(2).flat_map(|pair| changes(&pair[0], &pair[1])).collect();
    assert_snapshot!(lines.join("\n"), @r"
    fleet: notifications.mail to none -> [a@b]; notifications.webhooks http://a/(secret) added
    fleet: notifications.mail.to [a@b] -> [a@b, x@b]; notifications.mail.server e -> e:26; notifications.mail.tls none -> starttls; notifications.mail.timeout 30s -> 9s; notifications.webhooks http://a/(secret) removed; notifications.webhooks https://a/(secret) with the token in /t unverified added
    ");
}

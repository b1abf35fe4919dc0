use super::*;

/// Imports `lines` inside `global_defs`. Returns a summary of the mail settings, followed by the report's lines.
fn import_mail_summary(lines: &str) -> String {
    let imported = import_conf(&format!("global_defs {{\n{lines}\n}}\n"));
    assert_eq!(faults(&imported.document), []);
    let mail = imported.document.fleet.notifications.mail.map(|mail| {
        let helo = mail.helo.as_deref().unwrap_or("-");
        let (to, server) = (mail.to.join(" "), mail.shown_server());
        format!("{} -> {to} by {server} as {helo} within {:?}", mail.from, mail.timeout)
    });
    let report = imported.report.text();
    let lines =
        report.lines().filter(|line| line.contains("k.conf:") && !line.contains("global_defs"));
    let lines: String =
        lines.map(|line| format!("{}\n", line.trim_start_matches("k.conf:"))).collect();
    format!("{}\n{lines}", mail.unwrap_or_else(|| "no mail".to_owned()))
}

#[test]
fn recipients_and_smtp_settings_are_imported() {
    let all_settings = "notification_email {\n a@example.org\n b@example.org\n a@example.org\n}\nnotification_email_from lvs@example.org\n\
               smtp_server 192.0.2.25 26\nsmtp_helo_name lvs-1\nsmtp_connect_timeout 20\nsmtp_alert\nno_checker_emails";
    insta::assert_snapshot!(import_mail_summary(all_settings), @r"
    lvs@example.org -> a@example.org b@example.org by 192.0.2.25:26 as lvs-1 within 20s
    2   taken          notification_email  # `fleet.notifications.mail.to`
    3   taken          a@example.org
    4   taken          b@example.org
    5   taken          a@example.org
    7   taken          notification_email_from lvs@example.org  # `fleet.notifications.mail.from`
    8   taken          smtp_server 192.0.2.25 26  # `fleet.notifications.mail.server`
    9   taken          smtp_helo_name lvs-1  # `fleet.notifications.mail.helo`
    10  changed        smtp_connect_timeout 20  # `fleet.notifications.mail.timeout`, for the whole delivery
    11  changed        smtp_alert  # all recipients get all events; each event is sent once per fleet, not once per director
    12  not supported  no_checker_emails  # all recipients get all events; each event is sent once per fleet, not once per director
    ");
}

#[test]
fn incomplete_or_invalid_mail_settings_are_reported() {
    let cases = [
        "notification_email {\n a@example.org\n}",
        "notification_email {\n root\n a@example.org\n}\nsmtp_server mail",
        "notification_email {\n root\n}\nsmtp_server mail\nsmtp_connect_timeout 5",
        "notification_email {\n a@example.org\n}\nnotification_email_from root\nsmtp_server mail\nsmtp_connect_timeout 0\nsmtp_helo_name a/b",
        "smtp_server mail\nnotification_email_from a@example.org",
    ];
    insta::assert_snapshot!(cases.map(import_mail_summary).join("\n"), @r#"
    no mail
    2  not needed     notification_email  # no mail is sent without notification_email and smtp_server
    3  not needed     a@example.org  # no mail is sent without notification_email and smtp_server

    a@example.org -> a@example.org by mail as - within 30s
    2  changed        notification_email  # notification_email_from is missing: using a@example.org as the sender
    3  not supported  root  # invalid mail address "root"
    4  changed        a@example.org  # notification_email_from is missing: using a@example.org as the sender
    6  taken          smtp_server mail  # `fleet.notifications.mail.server`

    no mail
    2  not supported  notification_email  # no valid recipient remains
    3  not supported  root  # invalid mail address "root"
    5  not needed     smtp_server mail  # no mail is sent without notification_email and smtp_server
    6  not needed     smtp_connect_timeout 5  # no mail is sent without notification_email and smtp_server

    a@example.org -> a@example.org by mail as - within 30s
    2  taken          notification_email  # `fleet.notifications.mail.to`
    3  taken          a@example.org
    5  changed        notification_email_from root  # using a@example.org as the sender instead: invalid mail address "root"
    6  taken          smtp_server mail  # `fleet.notifications.mail.server`
    7  changed        smtp_connect_timeout 0  # skipped: 0s is outside 1s to 5m
    8  not supported  smtp_helo_name a/b  # invalid host name "a/b"

    no mail
    2  not needed     smtp_server mail  # no mail is sent without notification_email and smtp_server
    3  not needed     notification_email_from a@example.org  # no mail is sent without notification_email and smtp_server
    "#);
}

#[test]
fn invalid_smtp_server_is_reported() {
    for server in ["mail~example.org", "\"\"", "mail.example.org 0"] {
        let summary = import_mail_summary(&format!(
            "notification_email {{\n a@example.org\n}}\nsmtp_server {server}"
        ));
        assert!(summary.starts_with("no mail\n"), "{summary}");
        assert!(summary.lines().any(|line| line.starts_with("5  wrong ")), "{summary}");
    }
}

#[test]
fn settings_that_send_no_mail_pass_strict() {
    for (recipient, server) in [("", ""), ("a@example.org", ""), ("", "smtp_server mail")] {
        let globals =
            format!("global_defs {{\nnotification_email {{\n{recipient}\n}}\n{server}\n}}\n");
        let imported = import_conf(&(globals + INSTANCE_CONF));
        assert!(passes_strict(&imported), "{}", imported.report.text());
    }
}

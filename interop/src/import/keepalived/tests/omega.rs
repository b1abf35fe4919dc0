//! Tests for `omega`, which runs the down scripts at shutdown.

use super::*;
use crate::export::keepalived::{ExportContext, export};

fn virtual_server_conf(port: u16, lines: &str, real_server_lines: &str) -> String {
    format!(
        "virtual_server 10.0.0.1 {port} {{\n lb_kind DR\n protocol TCP\n{lines}\n \
         real_server 10.0.1.3 {port} {{\n{real_server_lines}\n}}\n}}\n"
    )
}

#[test]
fn omega_with_a_down_script_is_imported_and_exported() {
    let imported = import_conf(
        &[
            INSTANCE_CONF.to_owned(),
            virtual_server_conf(80, "omega\n quorum_down /opt/withdraw", ""),
            virtual_server_conf(81, "omega", "notify_down /opt/withdraw"),
            virtual_server_conf(82, "quorum_down /opt/withdraw", ""),
            virtual_server_conf(83, "omega\n quorum_up /opt/announce", ""),
        ]
        .concat(),
    );
    let report = imported.report.text();
    assert!(!imported.report.differs && !imported.report.has_loss(), "{report}");
    let agent = imported.agents[0].1.clone();
    let text = agent.text().unwrap();
    let expected = r#"down_at_stop = ["[10.0.0.1]:tcp:80", "[10.0.0.1]:tcp:81"]"#;
    assert!(text.contains(expected), "{text}");

    let context = ExportContext { agent, ..ExportContext::default() };
    let exported = export(&imported.document, None, &context).text;
    let reimported = import_conf(&exported);
    let services = &reimported.agents[0].1.notify.down_at_stop;
    assert_eq!(services, &context.agent.notify.down_at_stop, "{exported}");
}

#[test]
fn omega_applies_to_a_fifo_without_scripts() {
    let server = virtual_server_conf(80, "omega", "");
    let imported = import_conf(&format!(
        "global_defs {{\n notify_fifo /run/fifo\n}}\n{INSTANCE_CONF}{server}"
    ));
    assert_eq!(imported.agents[0].1.notify.down_at_stop, ["[10.0.0.1]:tcp:80"]);
}

#[test]
fn notifications_of_a_virtual_server_that_becomes_tracking_are_reported_as_lost() {
    let server = virtual_server_conf(
        3306,
        "omega\n quorum_up /opt/up\n quorum_down /opt/down",
        "notify_up /opt/up\n notify_down /opt/down\n TCP_CHECK {\n}",
    );
    let sources = [("a", "10.0.1.3"), ("b", "10.0.1.4")].map(|(name, address)| {
        let text = INSTANCE_CONF.to_owned() + &server.replace("10.0.1.3", address);
        director_source(Some(name), name, &text)
    });
    let Import { report, agents, .. } = import(&sources, &NoIncludes, None, &sample_settings(None));
    let lost = report.lines.iter().filter(|line| line.fate.is_loss());
    let lost: Vec<&str> = lost.filter_map(|line| line.words.split(' ').next()).collect();
    let expected = ["omega", "quorum_up", "quorum_down", "notify_up", "notify_down"].repeat(2);
    assert_eq!(lost, expected, "{}", report.text());
    assert_eq!(report.errors, [""; 0]);
    for (_, file) in &agents {
        assert!(file.notify.script.is_empty() && file.notify.down_at_stop.is_empty(), "{file:?}");
        assert_eq!(file.track.port.len(), 1, "{file:?}");
    }
}

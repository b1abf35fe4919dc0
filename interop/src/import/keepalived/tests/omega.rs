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

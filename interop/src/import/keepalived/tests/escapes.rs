//! Tests for quotes, backslashes and parameters in script arguments. The expected forms are those that keepalived 2.2.7
//! passes on unchanged.

use lvsmesh_core::model::Auth;

use super::*;
use crate::export::keepalived::{ExportContext, export};

fn import_notify_script(command: &str) -> Import {
    import_conf(&INSTANCE_CONF.replace("nopreempt", &format!("notify_master {command}")))
}

fn notify_command(imported: &Import) -> Vec<String> {
    imported.agents[0].1.notify.script["v-master"].command.clone().unwrap()
}

#[test]
fn script_arguments_are_escaped_for_both_of_keepaliveds_passes() {
    let written = r#""/opt/a 'back\\\\slash' '\044{_INSTANCE}' 'x \044_PWD y' 'it\\'s' 'a\042b#'""#;
    let imported = import_notify_script(written);
    assert_eq!(
        notify_command(&imported),
        ["/opt/a", r"back\slash", "${_INSTANCE}", "x $_PWD y", "it's", "a\"b#"]
    );
    let context = ExportContext { agent: imported.agents[0].1.clone(), ..ExportContext::default() };
    let exported = export(&imported.document, None, &context).text;
    assert!(exported.contains(&format!("notify_master {written} root\n")), "{exported}");
}

#[test]
fn escapes_between_single_quotes_are_resolved_as_in_keepalived() {
    let imported = import_notify_script(r#""/opt/a 'c\\.d' '\\x41'""#);
    assert_eq!(notify_command(&imported), ["/opt/a", "c.d", "A"]);
}

#[test]
fn value_that_keepalived_cannot_read_is_exported_with_a_note() {
    let notes = |password: &str| {
        let mut document = import_conf(INSTANCE_CONF).document;
        document.vips[0].vrrp.auth = Some(Auth::Pass(password.to_owned()));
        export(&document, None, &ExportContext::default()).notes.join("\n")
    };
    assert_eq!(notes("a b#"), "");
    assert!(notes(r"a\b").contains("backslash escapes in `auth_pass`"), "{}", notes(r"a\b"));
}

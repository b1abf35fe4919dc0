//! Tests for input that is not read, and may therefore hide a service.

use std::assert_matches;

use super::*;

/// Has a service in `web.conf`, an unreadable `secret.conf`, and endlessly nested files whose names start with `deep`.
struct SampleFiles;

impl Files for SampleFiles {
    fn matching(&self, _: &Path, pattern: &str) -> Result<Vec<Text>, String> {
        let text = match pattern {
            "web.conf" => service_conf("", ""),
            "secret.conf" => return Err("permission denied".to_owned()),
            _ if pattern.starts_with("deep") => format!("include {pattern}x"),
            _ => return Ok(Vec::new()),
        };
        Ok(vec![director_source(None, pattern, &text).text])
    }
}

fn import_lines(lines: &str, id: Option<&str>) -> Import {
    let source = director_source(None, "k.conf", &(INSTANCE_CONF.to_owned() + lines));
    import(&[source], &SampleFiles, id, &sample_settings(None))
}

#[test]
fn unread_input_is_an_error_that_names_its_cause() {
    for (lines, expected) in [
        ("include none.conf", "k.conf:10: include none.conf: no file matches"),
        ("include secret.conf", "k.conf:10: include secret.conf: permission denied"),
        ("include deep", "nested more than 16 deep"),
        ("@a include web.conf", "depends on the director"),
        ("$A= \\\n $A\n$A\ninclude web.conf", "the rest is skipped"),
    ] {
        let errors = import_lines(lines, None).report.errors;
        assert_matches!(&errors[..], [error] if error.contains(expected), "{lines}\n{errors:?}");
    }
}

#[test]
fn glob_without_a_match_is_reported_but_is_no_error() {
    let report = import_lines("include conf.d/*.conf", None).report;
    assert!(report.has_loss() && report.errors.is_empty(), "{report:?}");
}

#[test]
fn include_may_have_a_condition_or_a_parameter() {
    for (lines, service_count) in [
        ("@a include web.conf", 1),
        ("@b include web.conf", 0),
        ("$NAME=web\ninclude ${NAME}.conf", 1),
    ] {
        let Import { document, report, .. } = import_lines(lines, Some("a"));
        assert!(!report.has_loss() && report.errors.is_empty(), "{report:?}");
        assert_eq!(document.services.len(), service_count, "{lines}");
    }
}

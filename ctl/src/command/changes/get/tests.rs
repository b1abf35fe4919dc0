use super::*;
use crate::manifest;

const DOCUMENT: &str = "\
fleet:
  name: blue
vips:
- name: web
  addresses: [192.168.3.100]
  interface: eth0
  vrrp: {vrid: 51, auth: {pass: '1111'}}
pools:
- name: web
  real_servers:
  - {address: 192.168.3.3, port: 80, weight: 3}
  check: {kind: tcp, interval: 6s}
services:
- {name: web, vip: web, port: 80, protocol: tcp, scheduler: wlc, persistence: 50s, pool: web}
";

fn parse_document(text: &str) -> Document {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    manifest::read(file.path())
        .unwrap_or_else(|failure| panic!("{}", failure.render()))
        .for_new_fleet()
}

fn sample_response(stale: bool) -> v1::GetResponse {
    let document = Some(v1::Document::from(&parse_document(DOCUMENT)));
    v1::GetResponse { revision: 7, document, stale, ..Default::default() }
}

#[test]
fn get_output_round_trips_through_apply() {
    let expected = parse_document(DOCUMENT);
    for format in [Format::Table, Format::Yaml, Format::Json] {
        let outcome = render_document(format, sample_response(false), false, Ok).unwrap();
        assert_eq!(parse_document(&outcome.stdout), expected, "{format:?}\n{}", outcome.stdout);
    }
    let outcome = render_document(Format::Table, sample_response(false), false, Ok).unwrap();
    assert!(
        outcome.stdout.starts_with("# revision 7\nfleet:\n  name: blue\n"),
        "{}",
        outcome.stdout
    );
    assert!(outcome.stdout.contains("interval: 6s\n"), "{}", outcome.stdout);
    assert_eq!(outcome.stderr, "");
}

#[test]
fn json_format_reports_revision_and_stale_warning_on_stderr() {
    let outcome = render_document(Format::Json, sample_response(true), false, Ok).unwrap();
    assert!(outcome.stdout.starts_with("{\n  \"fleet\": {"), "{}", outcome.stdout);
    assert_eq!(
        outcome.stderr,
        "revision 7\nwarning: the leader is unreachable; a newer revision may exist\n"
    );
}

#[test]
fn drain_messages_become_comments_and_cannot_inject_yaml() {
    let standing = vec!["192.168.3.3: drained by operator/ann: a\nfleet: {name: x}".to_owned()];
    let outcome = render_document(
        Format::Table,
        v1::GetResponse { standing, ..sample_response(false) },
        false,
        Ok,
    )
    .unwrap();
    let head = "# revision 7\n# 192.168.3.3: drained by operator/ann: a fleet: {name: x}\nfleet:\n";
    assert!(outcome.stdout.starts_with(head), "{}", outcome.stdout);
    assert_eq!(parse_document(&outcome.stdout), parse_document(DOCUMENT));
}

#[test]
fn get_prints_only_the_selected_section_or_object() {
    let print = |part: Part, name: Option<&str>| {
        render_document(Format::Table, sample_response(false), false, |document| {
            part.select(document, name)
        })
    };
    let services = print(Part::Services, None).unwrap().stdout;
    assert!(services.starts_with("# revision 7\nservices:\n- name: "), "{services}");
    assert!(!services.contains("pools:"), "{services}");
    assert_eq!(print(Part::Services, Some("web")).unwrap().stdout, services);
    let unknown = print(Part::Pools, Some("wbe")).unwrap_err();
    assert_eq!((unknown.exit_code, &*unknown.message), (Exit::NotFound, "pools has no `wbe`"));
}

#[test]
fn first_document_is_adaptive_if_the_cluster_version_allows_it() {
    for (cluster_version, policy) in [(10, NoQuorum::Strict), (11, NoQuorum::Adaptive)] {
        assert_eq!(first_document("blue".to_owned(), cluster_version).fleet.no_quorum, policy);
    }
}

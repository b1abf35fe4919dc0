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

fn document(text: &str) -> Document {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), text).unwrap();
    manifest::read(file.path()).unwrap_or_else(|failure| panic!("{}", failure.render()))
}

fn answer(stale: bool) -> v1::GetResponse {
    let document = Some(v1::Document::from(&document(DOCUMENT)));
    v1::GetResponse { revision: 7, document, stale, standing: vec![] }
}

#[test]
fn what_get_prints_apply_takes() {
    let asked = document(DOCUMENT);
    for format in [Format::Table, Format::Yaml, Format::Json] {
        let done = print(format, answer(false), Ok).unwrap();
        assert_eq!(document(&done.text), asked, "{format:?}\n{}", done.text);
    }
    let done = print(Format::Table, answer(false), Ok).unwrap();
    assert!(done.text.starts_with("# revision 7\nfleet:\n  name: blue\n"), "{}", done.text);
    assert!(done.text.contains("interval: 6s\n"), "{}", done.text);
    assert_eq!(done.complaint, "");
}

#[test]
fn json_says_the_revision_beside_and_a_stale_answer_is_marked() {
    let done = print(Format::Json, answer(true), Ok).unwrap();
    assert!(done.text.starts_with("{\n  \"fleet\": {"), "{}", done.text);
    assert_eq!(
        done.complaint,
        "revision 7\nwarning: the leader is unreachable; a newer revision may exist\n"
    );
}

#[test]
fn what_operators_have_said_stands_above_the_document_and_changes_nothing_in_it() {
    let standing = vec!["192.168.3.3: drained by operator/ann: a\nfleet: {name: x}".to_owned()];
    let done = print(Format::Table, v1::GetResponse { standing, ..answer(false) }, Ok).unwrap();
    let head = "# revision 7\n# 192.168.3.3: drained by operator/ann: a fleet: {name: x}\nfleet:\n";
    assert!(done.text.starts_with(head), "{}", done.text);
    assert_eq!(document(&done.text), document(DOCUMENT));
}

#[test]
fn one_object_is_printed_as_service_set_takes_it() {
    let print = |part: Part, name: Option<&str>| {
        print(Format::Table, answer(false), |document| part.of(document, name))
    };
    let services = print(Part::Services, None).unwrap().text;
    assert!(services.starts_with("# revision 7\nservices:\n- name: "), "{services}");
    assert!(!services.contains("pools:"), "{services}");
    assert_eq!(print(Part::Services, Some("web")).unwrap().text, services);
    let unknown = print(Part::Pools, Some("wbe")).unwrap_err();
    assert_eq!((unknown.exit, &*unknown.message), (Exit::NotFound, "pools has no `wbe`"));
}

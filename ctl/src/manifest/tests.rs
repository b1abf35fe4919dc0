use super::*;
use crate::error::Exit;

fn text_value(value: &str) -> Value {
    Value::Text(value.into())
}

fn parse(yaml: &str) -> Value {
    text::yaml(&Text::decode(yaml.into()).unwrap()).unwrap()
}

#[test]
fn yaml_and_json_give_the_same_tree() {
    let yaml = "# revision 3\nfleet:\n  name: blue\nvips: []\npools:\n- min_healthy: 1\n  check: null\n  weight: 1.5\n  name: 'no'\n  on: no\n";
    let json = r#"{"fleet": {"name": "blue"}, "vips": [], "pools": [{"min_healthy": 1, "check": null, "weight": 1.5, "name": "no", "on": "no"}]}"#;
    let tree = parse(yaml);
    assert_eq!(tree, parse(json));
    let Value::Map(entries) = tree else { panic!("a map") };
    let keys: Vec<&str> = entries.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, ["fleet", "vips", "pools"], "in the file's order");
    let Value::List(pools) = &entries[2].1 else { panic!("a list") };
    let Value::Map(pool) = &pools[0] else { panic!("a map") };
    assert_eq!(pool[0].1, Value::Integer(1));
    assert_eq!(pool[1].1, Value::Null);
    assert_eq!(pool[2].1, Value::Float(1.5));
    assert_eq!(pool[4].1, text_value("no"), "a word, not a truth value");
}

#[test]
fn duplicate_key_is_preserved_by_parser() {
    let tree = parse("name: x\nname: y\n");
    assert_eq!(
        tree,
        Value::Map(vec![("name".into(), text_value("x")), ("name".into(), text_value("y"))])
    );
}

/// Returns the error for a file with these contents, with the directory removed from the message.
fn read_error(bytes: &[u8]) -> Failure {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("lvs.yaml");
    std::fs::write(&path, bytes).unwrap();
    let failure = read(&path).unwrap_err();
    assert_eq!((failure.exit_code, failure.message.lines().count()), (Exit::Failed, 1));
    let prefix = format!("{}/", directory.path().display());
    Failure { message: failure.message.replace(&prefix, ""), ..failure }
}

#[test]
fn syntax_error_includes_line_number() {
    let failure = read_error(b"fleet:\n  name: blue\n vips: [\n");
    let line: u32 = failure.message.split(':').nth(1).unwrap().parse().unwrap();
    assert!((3..=4).contains(&line), "{}", failure.message);
}

#[test]
fn non_document_input_gets_a_specific_error() {
    #[rustfmt::skip]
    let cases: [(&[u8], &str, Option<&str>); 6] = [
        (b"\n",                                             "lvs.yaml contains no document", None),
        (b"# to be written\n",                              "lvs.yaml contains no document", None),
        (b"fleet: {name: a}\n---\nfleet: {name: b}\n",      "lvs.yaml:2: a second YAML document begins here (`---`): merge them, or remove one", None),
        (b"fleet: {name: K\xf6ln}\n",                       "lvs.yaml:1: not UTF-8: save the file as UTF-8", None),
        (b"! ours\nvirtual_server 192.0.2.1 80 {\n}\n",     "lvs.yaml is not an lvsmesh document, but a keepalived configuration", Some("lvsctl import keepalived")),
        (b"-A -t 192.0.2.1:80 -s rr\n",                     "lvs.yaml is not an lvsmesh document, but a list of ipvsadm rules", Some("lvsctl import ipvsadm")),
    ];
    for (bytes, message, hint) in cases {
        let failure = read_error(bytes);
        assert_eq!(failure.message, message);
        let actual_hint = failure.hint.unwrap_or_default();
        assert!(
            hint.map_or(actual_hint.is_empty(), |hint| actual_hint.contains(hint)),
            "{actual_hint}"
        );
    }
}

#[test]
fn invalid_document_is_rejected_with_every_fault() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("lvs.yaml");
    std::fs::write(&file, "fleet: {name: blue}\nvips: 3\nservices:\n- {name: web, schedular: rr}\nfleet: {name: green}\n").unwrap();
    let failure = read(&file).unwrap_err();
    assert_eq!(failure.exit_code, Exit::Failed);
    let all = failure.details.join("\n");
    for path in ["fleet: ", "vips: ", "services[0].schedular: "] {
        assert!(all.contains(path), "{path} in\n{all}");
    }

    let missing = read(&directory.path().join("none.yaml")).unwrap_err();
    assert!(missing.message.contains("none.yaml"), "{}", missing.message);
}

#[test]
fn revision_is_read_only_from_a_comment_above_the_document() {
    for (text, revision) in [
        ("# revision 7\nfleet: {}\n", Some(7)),
        ("# Our fleet\r\n\r\n---\r\n#Revision 7 \r\nfleet: {}\r\n", Some(7)),
        ("# copy of revision 7\nfleet: {}\n", None),
        ("# revision 7 was wrong\nfleet: {}\n", None),
        ("fleet: {}\n# revision 7\n", None),
    ] {
        assert_eq!(FileOrigin::of(text), FileOrigin { revision }, "{text}");
    }
}

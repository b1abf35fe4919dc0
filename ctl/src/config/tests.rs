use std::os::unix::net::UnixListener;

use super::*;
use crate::error::Exit;

/// On a machine without an agent.
fn load(connection: &Connection, home: Option<&Path>) -> Result<Config, Failure> {
    super::load(connection, home, Path::new("/nonexistent"))
}

fn flags(endpoints: &[&str], environment: &[&str]) -> Connection {
    Connection {
        endpoint: endpoints.iter().map(|&text| text.to_owned()).collect(),
        endpoints: environment.iter().map(|&text| text.to_owned()).collect(),
        insecure: true,
        ..Connection::default()
    }
}

fn home(config: &str) -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join(".config/lvsmesh");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("config.yaml"), config).unwrap();
    home
}

#[test]
fn flags_come_before_the_environment_before_the_file_before_this_machine() {
    let file = home("endpoints: [file]\n");
    let empty = tempfile::tempdir().unwrap();
    #[rustfmt::skip]
    let cases = [
        (flags(&["flag", "b:1"], &["env"]), &file,  vec!["flag:7400", "b:1"]),
        (flags(&[], &["env", "c:2"]),       &file,  vec!["env:7400", "c:2"]),
        (flags(&[], &[]),                   &file,  vec!["file:7400"]),
        (flags(&[], &[]),                   &empty, vec!["127.0.0.1:7400"]),
    ];
    for (connection, home, expected) in cases {
        assert_eq!(load(&connection, Some(home.path())).unwrap().endpoints, expected);
    }
    assert_eq!(load(&flags(&[], &[]), None).unwrap().endpoints, ["127.0.0.1:7400"]);
}

#[test]
fn an_endpoint_is_a_host_and_perhaps_a_port() {
    #[rustfmt::skip]
    let cases = [
        ("lvs-1",               Some("lvs-1:7400")),
        ("lvs-1:1",             Some("lvs-1:1")),
        ("192.0.2.1",           Some("192.0.2.1:7400")),
        ("2001:db8::1",         Some("[2001:db8::1]:7400")),
        ("[2001:db8::1]:7500",  Some("[2001:db8::1]:7500")),
        ("",                    None),
        (":7400",               None),
        ("lvs-1:0",             None),
        ("lvs-1:http",          None),
        ("http://lvs-1:7400",   Some("lvs-1:7400")),
        ("https://lvs-1/",      Some("lvs-1:7400")),
        ("https://lvs-1/v1",    None),
        ("ftp://lvs-1",         None),
        ("a b",                 None),
        ("unix:/run/a.sock",    Some("unix:/run/a.sock")),
        ("unix:a.sock",         None),
    ];
    for (text, expected) in cases {
        assert_eq!(endpoint(text).ok().as_deref(), expected, "{text:?}");
    }
}

#[test]
fn several_endpoints_may_stand_in_one_text() {
    let file = home("endpoints: lvs-1, lvs-2:7500\n");
    let expected = ["lvs-1:7400", "lvs-2:7500"];
    assert_eq!(load(&flags(&[], &[]), Some(file.path())).unwrap().endpoints, expected);
    assert_eq!(load(&flags(&["lvs-1,lvs-2:7500"], &[]), None).unwrap().endpoints, expected);
    let socket = load(&flags(&["unix:/run/a,b.sock"], &[]), None).unwrap();
    assert_eq!(socket.endpoints, ["unix:/run/a,b.sock"]);
    let failure = load(&flags(&["lvs-1,"], &[]), None).unwrap_err();
    assert!(failure.message.contains("invalid endpoint ``: expected HOST"), "{failure:?}");
}

#[test]
fn a_url_does_not_say_otherwise_than_the_certificates() {
    let with = home("ca: a\ncert: b\nkey: c\n");
    let asked = |url: &str, insecure| {
        let connection = Connection { insecure, ..flags(&[url], &[]) };
        load(&connection, Some(with.path())).map(|config| config.endpoints)
    };
    assert_eq!(asked("https://lvs-1", false).unwrap(), ["lvs-1:7400"]);
    assert_eq!(asked("http://lvs-1", true).unwrap(), ["lvs-1:7400"]);
    for (url, insecure) in [("https://lvs-1", true), ("http://lvs-1", false)] {
        let failure = asked(url, insecure).unwrap_err();
        assert!(failure.message.contains(url), "{failure:?}");
    }
}

#[test]
fn certificates_come_whole_or_a_flag_says_that_there_are_none() {
    let file = home("ca: tls/ca.pem\ncert: /abs/cert.pem\n");
    let insecure = home("insecure: true\n");
    let base = file.path().join(".config/lvsmesh");
    let with = |key: Option<&str>, insecure| Connection {
        tls: TlsArgs { key: key.map(PathBuf::from), ..TlsArgs::default() },
        insecure,
        ..Connection::default()
    };

    let found = load(&with(Some("my.key"), false), Some(file.path())).unwrap().security;
    let expected = Security::Tls {
        ca: base.join("tls/ca.pem").into(),
        cert: "/abs/cert.pem".into(),
        key: "my.key".into(),
    };
    assert_eq!(found, expected);

    let missing = load(&with(None, false), Some(file.path())).unwrap_err();
    assert_eq!(missing.exit, Exit::Usage);
    assert!(missing.message.contains("--key missing"), "{}", missing.message);
    assert_eq!(load(&with(None, true), Some(file.path())).unwrap().security, Security::Insecure);
    assert_eq!(
        load(&with(None, false), Some(insecure.path())).unwrap().security,
        Security::Insecure
    );
    let partly = load(&with(Some("my.key"), false), Some(insecure.path())).unwrap_err();
    assert!(partly.message.contains("--ca, --cert missing"), "{}", partly.message);
}

#[test]
fn a_wrong_file_is_named_with_everything_that_is_wrong() {
    let home = home("endpoint: [a]\nca: 7\nkey: a\nkey: b\n");
    let failure = load(&flags(&[], &[]), Some(home.path())).unwrap_err();
    assert_eq!(failure.exit, Exit::Usage);
    assert!(failure.message.ends_with("/config.yaml"), "{}", failure.message);
    let faults = [
        "endpoint: unknown key; did you mean \"endpoints\"?",
        "key: duplicate key",
        "ca: expected a string, found the number 7; put it in quotes",
    ];
    assert_eq!(failure.details, faults);
}

#[test]
fn a_file_may_be_written_in_several_ways() {
    let given = Connection::default();
    let read = |text: &str| load(&given, Some(home(text).path())).unwrap();
    let expected = read("endpoints: [lvs-1]\ninsecure: true\n");
    for text in [
        "\u{feff}endpoints:\r\n- lvs-1\r\ninsecure: yes\r\nca:\r\n",
        "endpoints: lvs-1\ninsecure: On\n",
        "{\"endpoints\": [\"lvs-1\"], \"insecure\": true}",
    ] {
        assert_eq!(read(text), expected, "{text:?}");
    }

    let home = home("ca: ca.pem\ncert: ~/me.pem\nkey: /etc/me.key\n");
    let Security::Tls { ca, cert, key } = load(&given, Some(home.path())).unwrap().security else {
        panic!("no certificates");
    };
    assert_eq!(ca, home.path().join(".config/lvsmesh/ca.pem").into());
    assert_eq!((cert, key), (home.path().join("me.pem").into(), "/etc/me.key".into()));
}

#[test]
fn certificates_beside_insecure_are_not_left_aside() {
    let home = home("ca: ca.pem\ncert: me.pem\nkey: me.key\ninsecure: true\n");
    let failure = load(&Connection::default(), Some(home.path())).unwrap_err();
    assert!(failure.message.contains("`insecure: true` cannot be combined"), "{}", failure.message);
    assert_eq!(load(&flags(&[], &[]), Some(home.path())).unwrap().security, Security::Insecure);
}

#[test]
fn the_agent_of_this_machine_is_asked_by_its_socket_if_nothing_else_is_said() {
    let (empty, file) = (tempfile::tempdir().unwrap(), home("endpoints: [file]\ninsecure: true\n"));
    let path = empty.path().join("control.sock");
    let local = format!("unix:{}", path.display());
    let given = |endpoint: &str, insecure| Connection {
        endpoint: vec![endpoint.to_owned()],
        insecure,
        ..Connection::default()
    };
    let nothing = Connection::default();
    let ask = |connection: &Connection, home: &tempfile::TempDir| {
        super::load(connection, Some(home.path()), &path)
    };
    let stopped = ask(&nothing, &empty).unwrap_err();
    assert_eq!(
        (stopped.exit, &*stopped.message),
        (Exit::Usage, "lvs-agent is not running on this machine")
    );
    let elsewhere = super::load(&nothing, Some(empty.path()), &path.join("none")).unwrap_err();
    assert!(elsewhere.message.starts_with("no client certificate"), "{}", elsewhere.message);

    let _listener = UnixListener::bind(&path).unwrap();
    let found = ask(&nothing, &empty).unwrap();
    assert_eq!(found, Config { endpoints: vec![local.clone()], security: Security::Local });
    assert_eq!(ask(&nothing, &file).unwrap().endpoints, ["file:7400"]);
    assert_eq!(ask(&given("lvs-1", true), &empty).unwrap().endpoints, ["lvs-1:7400"]);
    assert_eq!(ask(&given(&local, false), &file).unwrap().security, Security::Local);
    assert_eq!(ask(&given("lvs-1", false), &empty).unwrap_err().exit, Exit::Usage);
}

use std::fs;
use std::os::unix::net::UnixListener;

use super::*;
use crate::error::Exit;

/// Loads the configuration as on a machine without an agent.
fn load(connection: &ConnectionArgs, home: Option<&Path>) -> Result<Config, Failure> {
    super::load(connection, home, &LocalAgent::default())
}

fn insecure_connection(endpoints: &[&str], environment: &[&str]) -> ConnectionArgs {
    ConnectionArgs {
        endpoint: endpoints.iter().map(|&text| text.to_owned()).collect(),
        endpoints: environment.iter().map(|&text| text.to_owned()).collect(),
        insecure: true,
        ..ConnectionArgs::default()
    }
}

fn home_with_config(config: &str) -> tempfile::TempDir {
    let home = tempfile::tempdir().unwrap();
    let directory = home.path().join(".config/lvsmesh");
    fs::create_dir_all(&directory).unwrap();
    fs::write(directory.join("config.yaml"), config).unwrap();
    home
}

#[test]
fn endpoint_precedence_is_flags_env_file_then_localhost() {
    let file = home_with_config("endpoints: [file]\n");
    let empty = tempfile::tempdir().unwrap();
    #[rustfmt::skip]
    let cases = [
        (insecure_connection(&["flag", "b:1"], &["env"]), &file,  vec!["flag:7400", "b:1"]),
        (insecure_connection(&[], &["env", "c:2"]),       &file,  vec!["env:7400", "c:2"]),
        (insecure_connection(&[], &[]),                   &file,  vec!["file:7400"]),
        (insecure_connection(&[], &[]),                   &empty, vec!["127.0.0.1:7400"]),
    ];
    for (connection, home, expected) in cases {
        assert_eq!(load(&connection, Some(home.path())).unwrap().endpoints, expected);
    }
    assert_eq!(load(&insecure_connection(&[], &[]), None).unwrap().endpoints, ["127.0.0.1:7400"]);
}

#[test]
fn endpoint_is_parsed_as_host_with_optional_port() {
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
        assert_eq!(parse_endpoint(text).ok().as_deref(), expected, "{text:?}");
    }
}

#[test]
fn comma_separated_endpoints_are_split() {
    let file = home_with_config("endpoints: lvs-1, lvs-2:7500\n");
    let expected = ["lvs-1:7400", "lvs-2:7500"];
    assert_eq!(
        load(&insecure_connection(&[], &[]), Some(file.path())).unwrap().endpoints,
        expected
    );
    assert_eq!(
        load(&insecure_connection(&["lvs-1,lvs-2:7500"], &[]), None).unwrap().endpoints,
        expected
    );
    let socket = load(&insecure_connection(&["unix:/run/a,b.sock"], &[]), None).unwrap();
    assert_eq!(socket.endpoints, ["unix:/run/a,b.sock"]);
    let failure = load(&insecure_connection(&["lvs-1,"], &[]), None).unwrap_err();
    assert!(failure.message.contains("invalid endpoint ``: expected HOST"), "{failure:?}");
}

#[test]
fn url_scheme_must_match_tls_configuration() {
    let tls_home = home_with_config("ca: a\ncert: b\nkey: c\n");
    let load_endpoints = |url: &str, insecure| {
        let connection = ConnectionArgs { insecure, ..insecure_connection(&[url], &[]) };
        load(&connection, Some(tls_home.path())).map(|config| config.endpoints)
    };
    assert_eq!(load_endpoints("https://lvs-1", false).unwrap(), ["lvs-1:7400"]);
    assert_eq!(load_endpoints("http://lvs-1", true).unwrap(), ["lvs-1:7400"]);
    for (url, insecure) in [("https://lvs-1", true), ("http://lvs-1", false)] {
        let failure = load_endpoints(url, insecure).unwrap_err();
        assert!(failure.message.contains(url), "{failure:?}");
    }
}

#[test]
fn ca_cert_and_key_are_required_unless_insecure() {
    let file = home_with_config("ca: tls/ca.pem\ncert: /abs/cert.pem\n");
    let insecure = home_with_config("insecure: true\n");
    let base = file.path().join(".config/lvsmesh");
    let connection = |key: Option<&str>, insecure| ConnectionArgs {
        tls: TlsArgs { key: key.map(PathBuf::from), ..TlsArgs::default() },
        insecure,
        ..ConnectionArgs::default()
    };

    let found = load(&connection(Some("my.key"), false), Some(file.path())).unwrap().authentication;
    let expected = Authentication::Tls {
        ca: base.join("tls/ca.pem").into(),
        cert: "/abs/cert.pem".into(),
        key: "my.key".into(),
    };
    assert_eq!(found, expected);

    let missing = load(&connection(None, false), Some(file.path())).unwrap_err();
    assert_eq!(missing.exit_code, Exit::Usage);
    assert!(missing.message.contains("--key missing"), "{}", missing.message);
    assert_eq!(
        load(&connection(None, true), Some(file.path())).unwrap().authentication,
        Authentication::Insecure
    );
    assert_eq!(
        load(&connection(None, false), Some(insecure.path())).unwrap().authentication,
        Authentication::Insecure
    );
    let incomplete = load(&connection(Some("my.key"), false), Some(insecure.path())).unwrap_err();
    assert!(incomplete.message.contains("--ca, --cert missing"), "{}", incomplete.message);
}

#[test]
fn invalid_config_file_error_lists_all_faults() {
    let home = home_with_config("endpoint: [a]\nca: 7\nkey: a\nkey: b\n");
    let failure = load(&insecure_connection(&[], &[]), Some(home.path())).unwrap_err();
    assert_eq!(failure.exit_code, Exit::Usage);
    assert!(failure.message.ends_with("/config.yaml"), "{}", failure.message);
    let faults = [
        "endpoint: unknown key; did you mean \"endpoints\"?",
        "key: duplicate key",
        "ca: expected a string, found the number 7; put it in quotes",
    ];
    assert_eq!(failure.details, faults);
}

#[test]
fn config_file_accepts_yaml_variants_and_relative_paths() {
    let connection = ConnectionArgs::default();
    let read = |text: &str| load(&connection, Some(home_with_config(text).path())).unwrap();
    let expected = read("endpoints: [lvs-1]\ninsecure: true\n");
    for text in [
        "\u{feff}endpoints:\r\n- lvs-1\r\ninsecure: yes\r\nca:\r\n",
        "endpoints: lvs-1\ninsecure: On\n",
        "{\"endpoints\": [\"lvs-1\"], \"insecure\": true}",
    ] {
        assert_eq!(read(text), expected, "{text:?}");
    }

    let home = home_with_config("ca: ca.pem\ncert: ~/me.pem\nkey: /etc/me.key\n");
    let Authentication::Tls { ca, cert, key } =
        load(&connection, Some(home.path())).unwrap().authentication
    else {
        panic!("no certificates");
    };
    assert_eq!(ca, home.path().join(".config/lvsmesh/ca.pem").into());
    assert_eq!((cert, key), (home.path().join("me.pem").into(), "/etc/me.key".into()));
}

#[test]
fn insecure_with_certificates_in_config_file_is_rejected() {
    let home = home_with_config("ca: ca.pem\ncert: me.pem\nkey: me.key\ninsecure: true\n");
    let failure = load(&ConnectionArgs::default(), Some(home.path())).unwrap_err();
    assert!(failure.message.contains("`insecure: true` cannot be combined"), "{}", failure.message);
    assert_eq!(
        load(&insecure_connection(&[], &[]), Some(home.path())).unwrap().authentication,
        Authentication::Insecure
    );
}

#[test]
fn local_socket_is_used_when_nothing_is_configured() {
    let (empty, file) =
        (tempfile::tempdir().unwrap(), home_with_config("endpoints: [file]\ninsecure: true\n"));
    let path = empty.path().join("control.sock");
    let local = format!("unix:{}", path.display());
    let with_endpoint = |endpoint: &str, insecure| ConnectionArgs {
        endpoint: vec![endpoint.to_owned()],
        insecure,
        ..ConnectionArgs::default()
    };
    let unconfigured = ConnectionArgs::default();
    let agent = LocalAgent { socket: path.clone(), agent_toml: empty.path().join("agent.toml") };
    fs::write(&agent.agent_toml, format!("data_dir = '{}'", empty.path().display())).unwrap();
    let load_config = |connection: &ConnectionArgs, home: &tempfile::TempDir| {
        super::load(connection, Some(home.path()), &agent)
    };
    let no_fleet = load_config(&unconfigured, &empty).unwrap_err();
    assert_eq!(
        (no_fleet.exit_code, &*no_fleet.message),
        (Exit::Usage, "this machine is not in a fleet yet")
    );

    let _listener = UnixListener::bind(&path).unwrap();
    let found = load_config(&unconfigured, &empty).unwrap();
    assert_eq!(
        found,
        Config { endpoints: vec![local.clone()], authentication: Authentication::Local }
    );
    assert_eq!(load_config(&unconfigured, &file).unwrap().endpoints, ["file:7400"]);
    assert_eq!(
        load_config(&with_endpoint("lvs-1", true), &empty).unwrap().endpoints,
        ["lvs-1:7400"]
    );
    assert_eq!(
        load_config(&with_endpoint(&local, false), &file).unwrap().authentication,
        Authentication::Local
    );
    assert_eq!(
        load_config(&with_endpoint("lvs-1", false), &empty).unwrap_err().exit_code,
        Exit::Usage
    );
}

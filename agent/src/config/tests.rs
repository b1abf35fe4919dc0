use std::collections::BTreeMap;

use super::*;
use crate::fleet::calls::call_error::CallError;

const MINIMAL_CONFIG: &str = r#"
    name = "node-1"
    roles = ["director"]
    addresses = ["192.0.2.1"]
"#;

fn parse_toml(text: &str) -> toml::Table {
    text.parse().unwrap()
}

fn parse(text: &str) -> Result<Config, Vec<Fault>> {
    Config::from_table(parse_toml(text))
}

/// Returns the default file with all commented-out settings enabled.
fn uncommented_defaults() -> String {
    DEFAULT
        .lines()
        .map(|line| match line.strip_prefix('#') {
            Some(rest) if !rest.is_empty() && !rest.starts_with(' ') => rest,
            _ => line,
        })
        .map(|line| format!("{line}\n"))
        .collect()
}

#[test]
fn default_file_equals_the_minimal_config() {
    assert_eq!(parse(DEFAULT), parse(MINIMAL_CONFIG));
}

#[test]
fn hint_about_the_web_ui_works_when_followed_literally() {
    let hint = CallError::NoPage { name: None }.hint().unwrap();
    let parts: Vec<&str> = hint.split('`').collect();
    let [_, setting, " under an uncommented ", header, _] = parts[..] else { panic!("{hint}") };
    let edited = DEFAULT.replace(&format!("\n#{header}\n"), &format!("\n{header}\n{setting}\n"));
    assert!(parse(&edited).unwrap().listen.page.is_some());
}

#[test]
fn data_dir_can_be_read_from_an_incomplete_or_missing_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("agent.toml");
    assert_eq!(
        Config::load_with_placeholders(&path).unwrap().data_dir,
        Path::new("/var/lib/lvsmesh")
    );
    std::fs::write(&path, "name = \"lvs-1\"\ndata_dir = \"/srv/lvsmesh\"\n").unwrap();
    let config = Config::load_with_placeholders(&path).unwrap();
    assert_eq!((config.name.as_str(), config.data_dir), ("lvs-1", "/srv/lvsmesh".into()));
    std::fs::write(&path, "data_dri = \"/srv/lvsmesh\"\n").unwrap();
    let error = Config::load_with_placeholders(&path).unwrap_err().to_string();
    assert!(error.contains("did you mean `data_dir`"), "{error}");
}

/// The package installs this template.
#[test]
fn config_template_lacks_only_name_roles_and_addresses() {
    let faults = parse(&template()).unwrap_err();
    let keys = faults.iter().map(|fault| fault.key.as_str()).collect::<Vec<_>>();
    assert_eq!(keys, ["name", "roles", "addresses"]);
    assert_eq!(parse(&format!("{MINIMAL_CONFIG}\n{}", template())), parse(MINIMAL_CONFIG));
}

#[test]
fn documented_defaults_match_the_actual_defaults() {
    // `routing.frr` and `routing.bird` are mutually exclusive.
    let documented = parse(&uncommented_defaults().replace("\nfrr =", "\n#frr =")).unwrap();
    let mut expected = parse(MINIMAL_CONFIG).unwrap();
    // Any timing key fixes the promise.
    expected.beat.timing.grows_under_load = false;
    // Keys without a default show an example value.
    expected.notify = vec!["/etc/lvsmesh/notify".to_owned()];
    expected.join = Some(Join {
        peers: vec!["192.0.2.2".into()],
        token_file: Some("/etc/lvsmesh/join-token".into()),
    });
    expected.routing = Some(RoutingDaemon::Bird("/run/bird/bird.ctl".into()));
    expected.notify_fifo = Some("/run/lvsmesh/notify".into());
    expected.notify_down_at_stop = vec!["[192.0.2.1]:tcp:80".to_owned()];
    let program = ["/usr/lib/nagios/plugins/check_mysql_alive", "--verbose"];
    let program = program.map(ToOwned::to_owned).to_vec();
    expected.checks.commands = BTreeMap::from([("mysql".to_owned(), program)]);
    expected.checks.source_addresses = vec![[192, 0, 2, 11].into()];
    let program = ["/usr/bin/pidof", "haproxy"].map(ToOwned::to_owned).to_vec();
    expected.track.programs.commands = BTreeMap::from([("haproxy".to_owned(), program)]);
    expected.telemetry.otlp_endpoint = Some("http://127.0.0.1:4317".to_owned());
    expected.listen.page = Some(SocketAddr::from(([0, 0, 0, 0], 7403)));
    expected.page = PageNames {
        name: Some("lvs-1.example.org".to_owned()),
        files: Some(("/etc/lvsmesh/page.pem".into(), "/etc/lvsmesh/page.key".into())),
    };
    expected.tls = Some(TlsFiles {
        ca: "/etc/lvsmesh/ca.pem".into(),
        cert: "/etc/lvsmesh/node.pem".into(),
        key: "/etc/lvsmesh/node.key".into(),
    });
    assert_eq!(
        (documented.scripts().count(), documented.track.items.len(), documented.instance("web")),
        (3, 6, "VI_1")
    );
    expected.notify_scripts.clone_from(&documented.notify_scripts);
    expected.notify_instances.clone_from(&documented.notify_instances);
    expected.checks.scripts.clone_from(&documented.checks.scripts);
    (expected.track.items, expected.track.priority) = (documented.track.items.clone(), Some(100));
    assert_eq!(documented, expected);
}

#[test]
fn default_file_documents_every_key() {
    let mut keys = Vec::new();
    for (key, value) in parse_toml(&uncommented_defaults()) {
        match value.as_table() {
            Some(section) => keys.extend(section.keys().map(|inner| format!("{key}.{inner}"))),
            None => keys.push(key),
        }
    }
    // The error for an unknown key lists all valid keys of its section.
    let Err(faults) = parse(
        "[advertise]\nx=1\n[beat]\nx=1\n[checks]\nx=1\n[listen]\nx=1\n[notify]\nx=1\n[page]\nx=1\n[telemetry]\nx=1\n[tls]\nx=1\n[track]\nx=1",
    ) else {
        panic!("unknown keys were taken");
    };
    let known = faults
        .iter()
        .filter_map(|fault| {
            let (_, known) = fault.message.split_once("expected one of ")?;
            let section = fault.key.strip_suffix("x")?;
            Some(known.split(", ").map(move |key| format!("{section}{key}")))
        })
        .flatten()
        .collect::<BTreeSet<_>>();
    assert!(known.len() > 20, "these are not all: {known:?}");
    for key in known {
        assert!(keys.contains(&key), "{key} is not in deploy/config/agent.toml");
    }
}

#[test]
fn all_errors_are_reported_with_key_value_and_limit() {
    let faults = parse(
        r#"
        name = "Node 1"
        roles = ["director", "boss"]
        addresses = ["192.0.2.1/24"]
        data_dir = "var"
        nmae = "x"
        [listen]
        grpc = "7400"
        lease = "0.0.0.0:0"
        metrics = 7402
        [advertise]
        grpc = "0.0.0.0:7400"
        [tls]
        ca = "/ca.pem"
        [beat]
        profile = "quick"
        realtime = "yes"
        [telemetry]
        otlp_endpoint = "collector:4317"
        log = "a=b=c"
        log_format = "xml"
        "#,
    )
    .unwrap_err();
    let error = ConfigError::Faults { path: "agent.toml".into(), faults };
    insta::assert_snapshot!(error, @r#"
    agent.toml has 16 errors:
      name: `Node 1` has characters other than [a-z0-9-]
      roles: invalid role `boss`: expected "director" or "realserver"
      addresses: invalid address `192.0.2.1/24`: expected an IP address without port or prefix length
      data_dir: `var` is not an absolute path
      listen.grpc: invalid address `7400`: expected ADDRESS:PORT, such as 0.0.0.0:7400 or [::]:7400
      listen.lease: invalid port 0 in `0.0.0.0:0`: expected 1 to 65535, because peers must know the port
      listen.metrics: expected a quoted string, found integer
      advertise.grpc: `0.0.0.0:7400` cannot be reached from another machine
      tls.cert: is missing
      tls.key: is missing
      beat.profile: `quick` is not one of fast, default, relaxed, wan, adaptive
      beat.realtime: expected true or false, found string
      telemetry.otlp_endpoint: `collector:4317` is not of the form http://HOST:PORT
      telemetry.log: invalid log filter `a=b=c`: error parsing level filter: expected one of "off", "error", "warn", "info", "debug", "trace", or a number 0-5
      telemetry.log_format: `xml` is not one of text, json
      nmae: unknown key; did you mean `name`?
    "#);
}

#[test]
fn missing_required_keys_are_reported() {
    let faults = parse("").unwrap_err();
    let keys = faults.iter().map(|fault| fault.key.as_str()).collect::<Vec<_>>();
    assert_eq!(keys, ["name", "roles", "addresses"]);
}

#[test]
fn advertise_defaults_to_the_first_address_and_the_listen_port() {
    let config = parse(&format!("{MINIMAL_CONFIG}\n[listen]\ngrpc = \"0.0.0.0:8400\"")).unwrap();
    assert_eq!(config.advertise.grpc.to_string(), "192.0.2.1:8400");
    assert_eq!(config.advertise.lease.to_string(), "192.0.2.1:7401");
}

#[test]
fn non_utf8_config_file_loads_unless_a_value_is_undecodable() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("agent.toml");
    let load = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        Config::load(&path)
    };
    let expected = parse(MINIMAL_CONFIG).unwrap();
    let windows = MINIMAL_CONFIG.replace('\n', "\r\n");
    let utf16: Vec<u8> =
        format!("\u{feff}{windows}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [
        format!("\u{feff}{windows}").as_bytes(),
        &utf16,
        &[b"# K\xf6ln\n", MINIMAL_CONFIG.as_bytes()].concat(),
    ] {
        assert_eq!(load(bytes).unwrap(), expected);
    }
    let error =
        load(&[MINIMAL_CONFIG.as_bytes(), b"data_dir = '/srv/K\xf6ln'\n"].concat()).unwrap_err();
    let expected_prefix = format!("{}:5: not UTF-8", path.display());
    assert!(error.to_string().starts_with(&expected_prefix), "{error}");
}

#[test]
fn load_error_suggests_creating_the_file_only_when_it_is_missing() {
    let directory = tempfile::tempdir().unwrap();
    let missing = Config::load(&directory.path().join("agent.toml")).unwrap_err();
    assert!(missing.hint().unwrap().contains("--print-default-config >"), "{missing}");
    let directory_error = Config::load(directory.path()).unwrap_err();
    assert_eq!(directory_error.hint(), None, "{directory_error}");
}

#[test]
fn invalid_track_settings_are_reported_by_key() {
    let config_prefix = |role: &str| {
        format!("name = 'a'\nroles = ['{role}']\naddresses = ['192.0.2.1']\n[track]\n")
    };
    for (role, line, key) in [
        ("director", "fall = 0", "track.fall"),
        ("director", "interval = '5ms'", "track.interval"),
        ("director", "priority = { db = 0 }", "track.priority"),
        ("director", "priority = { 'D B' = 1 }", "track.priority"),
        ("director", "file.a = { path = '/a', sets = [] }", "track.file.a.sets"),
        ("director", "file.a = { path = '/a', sets = [''] }", "track.file.a.sets"),
        ("director", "file.a = { path = '/a', sets = ['db', 'db'] }", "track.file.a.sets"),
        ("director", "commands.a = ['true']", "track.commands"),
        ("realserver", "commands.a = ['/bin/true']", "track.commands"),
    ] {
        let faults = parse(&(config_prefix(role) + line)).unwrap_err();
        assert_eq!(faults.iter().map(|fault| fault.key.as_str()).collect::<Vec<_>>(), [key]);
    }
}

#[test]
fn guide_snippets_are_valid_when_appended_to_the_default_file() {
    let guides = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides")).unwrap();
    let text: String =
        guides.map(|entry| std::fs::read_to_string(entry.unwrap().path()).unwrap()).collect();
    let snippets: Vec<&str> =
        text.split("```toml\n").skip(1).filter_map(|it| it.split("```").next()).collect();
    assert!(snippets.len() > 5);
    for snippet in snippets {
        assert_eq!(Config::read(&format!("{DEFAULT}{snippet}")).err(), None, "{snippet}");
    }
}

#[test]
fn keys_that_would_have_no_effect_are_refused() {
    for (line, key) in [
        ("track.file.a = { path = '/a', mandatory = true, weight = 1 }", "track.file.a.mandatory"),
        (
            "notify.script.a = { vip = 'a', command = ['a'], ensure = '1s' }",
            "notify.script.a.ensure",
        ),
        (
            "notify.script.a = { vip = 'a', command = ['a'], timeout = '1s' }",
            "notify.script.a.timeout",
        ),
    ] {
        assert_eq!(parse(&format!("{MINIMAL_CONFIG}{line}")).unwrap_err()[0].key, key);
    }
}

#[test]
fn listeners_default_to_the_family_of_the_advertised_address() {
    let listeners = |rest: &str| {
        let config = parse(&format!("name = 'a'\nroles = ['director']\n{rest}")).unwrap();
        format!("{} {}", config.listen.grpc, config.listen.lease)
    };
    let ipv6_first = "addresses = ['2001:db8::1', '192.0.2.1']";
    assert_eq!(listeners("addresses = ['192.0.2.1', '2001:db8::1']"), "0.0.0.0:7400 0.0.0.0:7401");
    assert_eq!(listeners(ipv6_first), "[::]:7400 [::]:7401");
    assert_eq!(
        listeners(&format!("{ipv6_first}\nlisten.grpc = '0.0.0.0:9'")),
        "0.0.0.0:9 [::]:7401"
    );
    assert_eq!(
        listeners(&format!("{ipv6_first}\nadvertise.lease = '192.0.2.1:7401'")),
        "[::]:7400 0.0.0.0:7401"
    );
}

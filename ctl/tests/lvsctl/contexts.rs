//! Tests of `lvsctl login`, `context` and `auth can-i`.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use tonic::transport::{Certificate, Identity, ServerTlsConfig};

use super::agent::{Behaviour, MockAgent, serve, start_agent};
use super::{RunOutput, lvsctl_command, run_command, run_lvsctl};

/// Starts a TLS agent with a new CA, and returns the text of a login file for it.
async fn start_agent_with_login(fleet: &str, role: &str) -> String {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let ca = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);
    let issue = || {
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::DnsName("lvsmesh".try_into().unwrap())];
        let key = KeyPair::generate().unwrap();
        (params.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
    };
    let (cert, key) = issue();
    let tls = ServerTlsConfig::new()
        .identity(Identity::from_pem(cert, key))
        .client_ca_root(Certificate::from_pem(&ca));
    let agent = serve(MockAgent::default(), Some(tls)).await;
    let (cert, key) = issue();
    let block = |pem: &str| pem.lines().map(|line| format!("  {line}\n")).collect::<String>();
    format!(
        "fleet: {fleet}\noperator: ada\nrole: {role}\nuntil: \"2030-01-01T00:00:00Z\"\nendpoints: [\"{agent}\"]\n\
         ca: |\n{}cert: |\n{}key: |\n{}",
        block(&ca),
        block(&cert),
        block(&key)
    )
}

async fn run_in_home(home: &Path, arguments: &[&str]) -> RunOutput {
    let mut command = lvsctl_command(arguments);
    command.env("HOME", home).current_dir(home);
    run_command(command).await
}

#[tokio::test(flavor = "multi_thread")]
async fn login_adds_context_and_leaves_config_yaml_unchanged() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let (default_agent, recorded) = start_agent(Behaviour::Healthy).await;
    let config = home.join(".config/lvsmesh/config.yaml");
    std::fs::create_dir_all(config.parent().unwrap()).unwrap();
    let text = format!("endpoints: [{default_agent}]\ninsecure: true # as before\n");
    std::fs::write(&config, &text).unwrap();
    for (file, fleet, role) in
        [("a", "web", "editor"), ("b", "mail", "viewer"), ("c", "web", "admin")]
    {
        std::fs::write(home.join(file), start_agent_with_login(fleet, role).await).unwrap();
    }
    assert_eq!(run_in_home(home, &["version"]).await.code, 0);
    assert_eq!(recorded.lock().unwrap().call_count, 1, "the file is asked as ever");

    let logged_in = run_in_home(home, &["login", "a"]).await;
    assert_eq!(logged_in.code, 0, "{}", logged_in.stderr);
    assert_eq!(
        logged_in.stdout,
        "logged in to web as ada (editor), valid until 2030-01-01T00:00:00Z\n"
    );
    assert!(logged_in.stderr.contains("delete it"), "{}", logged_in.stderr);
    let context_file = home.join(".config/lvsmesh/contexts/web.yaml");
    assert_eq!(std::fs::metadata(context_file).unwrap().permissions().mode() & 0o777, 0o600);
    let version = run_in_home(home, &["version"]).await;
    assert_eq!((version.code, recorded.lock().unwrap().call_count), (0, 1), "{}", version.stderr);

    assert_eq!(run_in_home(home, &["login", "b"]).await.code, 0);
    let conflict = run_in_home(home, &["login", "c"]).await;
    assert!(
        conflict.code == 1 && conflict.stderr.contains("use --as to keep both"),
        "{}",
        conflict.stderr
    );
    assert_eq!(run_in_home(home, &["login", "c", "--as", "web-2"]).await.code, 0);
    let ada_login = std::fs::read_to_string(home.join("a")).unwrap();
    std::fs::write(home.join("e"), ada_login.replace("ada", "bob")).unwrap();
    let conflict = run_in_home(home, &["login", "e"]).await;
    assert!(
        conflict.code == 1 && conflict.stderr.contains("context `web` belongs to operator ada"),
        "{}",
        conflict.stderr
    );
    assert_eq!(run_in_home(home, &["login", "a"]).await.code, 0, "the same again");
    let list = run_in_home(home, &["context", "list", "-o", "json"]).await.stdout;
    let list: serde_json::Value = serde_json::from_str(&list).unwrap();
    let names: Vec<_> =
        list.as_array().unwrap().iter().map(|context| context["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["default", "mail", "web", "web-2"]);
    assert_eq!((&list[2]["in_use"], &list[2]["role"]), (&true.into(), &"editor".into()));

    for name in ["mail", "web-2"] {
        assert_eq!(run_in_home(home, &["--context", name, "version"]).await.code, 0);
    }
    let rejected = run_in_home(home, &["--context", "db", "version"]).await;
    assert!(
        rejected.code == 4 && rejected.stderr.contains("context `db` not found"),
        "{}",
        rejected.stderr
    );
    assert_eq!(run_in_home(home, &["context", "use", "default"]).await.code, 0);
    assert_eq!(run_in_home(home, &["version"]).await.code, 0);
    assert_eq!(recorded.lock().unwrap().call_count, 2);
    assert_eq!(std::fs::read_to_string(&config).unwrap(), text, "nobody writes to it");

    assert_eq!(run_in_home(home, &["context", "use", "web"]).await.code, 0);
    assert_eq!(run_in_home(home, &["context", "remove", "web"]).await.code, 0);
    assert_eq!(run_in_home(home, &["context", "use", "web"]).await.code, 4);
    assert_eq!(run_in_home(home, &["version"]).await.code, 0, "the default one is back");
    std::fs::write(home.join("d"), text).unwrap();
    let rejected = run_in_home(home, &["login", "d"]).await;
    assert!(
        rejected.code == 1
            && rejected
                .stderr
                .contains("d is not a credentials file from `lvsctl operator create`"),
        "{}",
        rejected.stderr
    );
    std::fs::write(home.join("k"), "-----BEGIN PRIVATE KEY-----\nsecret\n").unwrap();
    let rejected = run_in_home(home, &["login", "k"]).await;
    assert!(rejected.code != 0 && !rejected.stderr.contains("secret"), "{}", rejected.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn can_i_prints_yes_or_no_with_matching_exit_code() {
    let (agent, _) = start_agent(Behaviour::Healthy).await;
    let can_i = async |words: &[&str]| {
        let connection = ["--insecure", "--endpoint", &agent, "auth", "can-i"];
        run_lvsctl(&[&connection[..], words].concat()).await
    };
    for (words, code, expected) in [
        (&["drain"][..], 0, "yes\n"),
        (&["apply"], 1, "no\n"),
        (&["node", "remove"], 1, "no\n"),
        (&["node remove"], 1, "no\n"),
        (&["dance"], 2, ""),
        (&[], 2, ""),
    ] {
        let output = can_i(words).await;
        assert_eq!(
            (output.code, output.stdout.as_str()),
            (code, expected),
            "{words:?} {}",
            output.stderr
        );
    }
    let all = can_i(&["--list"]).await;
    assert_eq!(all.code, 0, "{}", all.stderr);
    assert!(
        all.stdout.lines().any(|line| line.split_whitespace().eq(["apply", "editor", "no"])),
        "{}",
        all.stdout
    );
}

//! Several fleets side by side, and what one may do there.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use tonic::transport::{Certificate, Identity, ServerTlsConfig};

use super::agent::{Agent, Mood, serve, start};
use super::{Run, finish, lvsctl, run};

/// What an admin gave somebody, for an agent that takes it.
async fn login(fleet: &str, role: &str) -> String {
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
    let agent = serve(Agent::default(), Some(tls)).await;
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

async fn at(home: &Path, arguments: &[&str]) -> Run {
    let mut command = lvsctl(arguments);
    command.env("HOME", home).current_dir(home);
    finish(command).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_becomes_a_context_beside_others_and_config_yaml_stays() {
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let (old, seen) = start(Mood::Well).await;
    let config = home.join(".config/lvsmesh/config.yaml");
    std::fs::create_dir_all(config.parent().unwrap()).unwrap();
    let text = format!("endpoints: [{old}]\ninsecure: true # as before\n");
    std::fs::write(&config, &text).unwrap();
    for (file, fleet, role) in
        [("a", "web", "editor"), ("b", "mail", "viewer"), ("c", "web", "admin")]
    {
        std::fs::write(home.join(file), login(fleet, role).await).unwrap();
    }
    assert_eq!(at(home, &["version"]).await.code, 0);
    assert_eq!(seen.lock().unwrap().calls, 1, "the file is asked as ever");

    let taken = at(home, &["login", "a"]).await;
    assert_eq!(taken.code, 0, "{}", taken.err);
    assert_eq!(taken.out, "logged in to web as ada (editor), valid until 2030-01-01T00:00:00Z\n");
    assert!(taken.err.contains("delete it"), "{}", taken.err);
    let kept = home.join(".config/lvsmesh/contexts/web.yaml");
    assert_eq!(std::fs::metadata(kept).unwrap().permissions().mode() & 0o777, 0o600);
    let asked = at(home, &["version"]).await;
    assert_eq!((asked.code, seen.lock().unwrap().calls), (0, 1), "{}", asked.err);

    assert_eq!(at(home, &["login", "b"]).await.code, 0);
    let other = at(home, &["login", "c"]).await;
    assert!(other.code == 1 && other.err.contains("use --as to keep both"), "{}", other.err);
    assert_eq!(at(home, &["login", "c", "--as", "web-2"]).await.code, 0);
    let hers = std::fs::read_to_string(home.join("a")).unwrap();
    std::fs::write(home.join("e"), hers.replace("ada", "bob")).unwrap();
    let other = at(home, &["login", "e"]).await;
    assert!(
        other.code == 1 && other.err.contains("context `web` belongs to operator ada"),
        "{}",
        other.err
    );
    assert_eq!(at(home, &["login", "a"]).await.code, 0, "the same again");
    let list = at(home, &["context", "list", "-o", "json"]).await.out;
    let list: serde_json::Value = serde_json::from_str(&list).unwrap();
    let names: Vec<_> =
        list.as_array().unwrap().iter().map(|one| one["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["default", "mail", "web", "web-2"]);
    assert_eq!((&list[2]["in_use"], &list[2]["role"]), (&true.into(), &"editor".into()));

    for name in ["mail", "web-2"] {
        assert_eq!(at(home, &["--context", name, "version"]).await.code, 0);
    }
    let wrong = at(home, &["--context", "db", "version"]).await;
    assert!(wrong.code == 4 && wrong.err.contains("context `db` not found"), "{}", wrong.err);
    assert_eq!(at(home, &["context", "use", "default"]).await.code, 0);
    assert_eq!(at(home, &["version"]).await.code, 0);
    assert_eq!(seen.lock().unwrap().calls, 2);
    assert_eq!(std::fs::read_to_string(&config).unwrap(), text, "nobody writes to it");

    assert_eq!(at(home, &["context", "use", "web"]).await.code, 0);
    assert_eq!(at(home, &["context", "remove", "web"]).await.code, 0);
    assert_eq!(at(home, &["context", "use", "web"]).await.code, 4);
    assert_eq!(at(home, &["version"]).await.code, 0, "the default one is back");
    std::fs::write(home.join("d"), text).unwrap();
    let wrong = at(home, &["login", "d"]).await;
    assert!(
        wrong.code == 1
            && wrong.err.contains("d is not a credentials file from `lvsctl operator create`"),
        "{}",
        wrong.err
    );
    std::fs::write(home.join("k"), "-----BEGIN PRIVATE KEY-----\nsecret\n").unwrap();
    let wrong = at(home, &["login", "k"]).await;
    assert!(wrong.code != 0 && !wrong.err.contains("secret"), "{}", wrong.err);
}

#[tokio::test(flavor = "multi_thread")]
async fn can_i_says_yes_or_no_and_its_exit_code_says_the_same() {
    let (agent, _) = start(Mood::Well).await;
    let ask = async |words: &[&str]| {
        let connection = ["--insecure", "--endpoint", &agent, "auth", "can-i"];
        run(&[&connection[..], words].concat()).await
    };
    for (words, code, said) in [
        (&["drain"][..], 0, "yes\n"),
        (&["apply"], 1, "no\n"),
        (&["node", "remove"], 1, "no\n"),
        (&["node remove"], 1, "no\n"),
        (&["dance"], 2, ""),
        (&[], 2, ""),
    ] {
        let answer = ask(words).await;
        assert_eq!((answer.code, answer.out.as_str()), (code, said), "{words:?} {}", answer.err);
    }
    let all = ask(&["--list"]).await;
    assert_eq!(all.code, 0, "{}", all.err);
    assert!(
        all.out.lines().any(|line| line.split_whitespace().eq(["apply", "editor", "no"])),
        "{}",
        all.out
    );
}

//! `[join]`, under the packaged unit.

use lvsmesh_tests::site::Site;

use super::{A, B, FIVE, block, converged, first_token, timing};

const TOKEN: &str = "/etc/lvsmesh/join-token";

/// Installs the package with a read-only `agent.toml`, and starts the agent.
fn provision(site: &Site, name: &str) {
    site.machine(name).run_ok(&format!(
        "dpkg -i lvsmesh_*.deb; cd /etc/lvsmesh; echo '{}{}' >agent.toml; mount --bind -o ro agent.toml agent.toml
         systemctl enable --now lvs-agent", block("automation", "toml", 0), timing()));
}

fn logs(site: &Site, name: &str, text: &str) {
    site.machine(name).retry_until_ok(&format!("journalctl -u lvs-agent | grep -- '{text}'"));
}

#[test]
fn five_waiting_nodes_join_once_the_token_appears_and_a_reimaged_one_returns() {
    let mut site = Site::boot_nodes(&FIVE);
    let names = FIVE.map(|(name, _)| name);
    for name in names {
        provision(&site, name);
        logs(&site, name, "cannot read the join token");
    }
    site.machine(A).run_ok(
        "curl -f 127.0.0.1:7402/healthz; ! lvs-agent in-fleet && ! curl -f 127.0.0.1:7402/readyz",
    );
    let output = site.machine(A).run_ok(&block("automation", "sh", 1));
    let token = first_token(&output);
    site.machine(A)
        .retry_until_ok("lvsctl token create --roles director --for 1s >expired; sleep 1");
    let expired = site.machine(A).run_ok("cat expired");
    let mut wrong: Vec<&str> = token.split('-').collect();
    wrong[2] = first_token(&expired).split('-').nth(2).unwrap();

    let uses = || site.machine(A).run_ok("lvsctl token list -o json | grep uses");
    let before = uses();
    let taken = "systemd-run -u taken python3 -m http.server 7400; until curl 127.0.0.1:7400; do sleep 0.2; done";
    for (name, (prepare, token, error)) in names[1..].iter().zip([
        ("true", wrong.join("-").as_str(), "refused the join request: .*token"),
        ("true", first_token(&expired), "refused the join request: .*expired"),
        (taken, token, "cannot listen on listen.grpc"),
    ]) {
        site.machine(name).run_ok(&format!("{prepare}; echo {token} >{TOKEN}"));
        logs(&site, name, error);
    }
    assert_eq!(uses(), before);
    site.machine(names[3]).run_ok("systemctl stop taken");
    for name in &names[1..] {
        site.machine(name).run_ok(&format!("printf '{token}\\r\\n' >{TOKEN}"));
    }
    site.machine(A).retry_until_ok(&converged(5));
    site.machine(B)
        .run_ok("lvs-agent check-config; systemctl restart lvs-agent; systemctl reload lvs-agent");
    site.machine(B).retry_until_ok(
        "curl -f 127.0.0.1:7402/readyz; [ $(lvsctl status | grep -c ' voter ') = 5 ]",
    );

    site.reimage(A);
    provision(&site, A);
    site.machine(A).run_ok(&format!("echo {token} >{TOKEN}"));
    site.machine(A).retry_until_ok(&converged(5));
}

#[test]
fn the_reimaged_half_of_a_pair_names_the_command_that_it_waits_for() {
    let mut site = Site::boot_nodes(&FIVE[..2]);
    provision(&site, A);
    let output = site.machine(A).run_ok(&block("automation", "sh", 1));
    let write_token = format!("echo {} >{TOKEN}", first_token(&output));
    // Without `[join]`, and with a file that cannot take the missing keys.
    site.machine(B).run_ok(&format!(
        "dpkg -i lvsmesh_*.deb; {write_token}; cd /etc/lvsmesh; echo '{}' >agent.toml; mount --bind -o ro $PWD $PWD
         lvs-agent join 192.168.3.101 --token-file {TOKEN}; systemctl start lvs-agent", timing()));
    site.machine(A).retry_until_ok("[ $(lvsctl status | grep -c ' voter ') = 2 ]");
    site.reimage(B);
    provision(&site, B);
    site.machine(B).run_ok(&write_token);
    logs(&site, B, "lvsctl node remove .* --force");
    site.machine(A)
        .run_ok("curl -f 127.0.0.1:7402/healthz; lvsctl node remove lvs-2 --force --yes");
    site.machine(B).retry_until_ok(&converged(2));
}

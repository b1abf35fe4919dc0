//! Automatic joining through `[join]`, under the packaged systemd unit.

use lvsmesh_tests::site::Site;

use super::{A, B, MACHINES, converged_command, first_token, guide_code_block, timing_config};

const TOKEN_PATH: &str = "/etc/lvsmesh/join-token";

/// Installs the package with a read-only `agent.toml`, and starts the agent.
fn provision(site: &Site, name: &str) {
    site.machine(name).run_ok(&format!(
        "dpkg -i lvsmesh_*.deb; cd /etc/lvsmesh; echo '{}{}' >agent.toml; mount --bind -o ro agent.toml agent.toml
         systemctl enable --now lvs-agent", guide_code_block("automation", "toml", 0), timing_config()));
}

fn wait_for_log(site: &Site, name: &str, text: &str) {
    site.machine(name).retry_until_ok(&format!("journalctl -u lvs-agent | grep -- '{text}'"));
}

#[test]
fn new_and_reimaged_nodes_join_when_a_valid_token_file_appears() {
    let mut site = Site::boot_nodes(&MACHINES);
    let names = MACHINES.map(|(name, _)| name);
    for name in names {
        provision(&site, name);
        wait_for_log(&site, name, "cannot read the join token");
    }
    site.machine(A).run_ok(
        "curl -f 127.0.0.1:7402/healthz; ! lvs-agent in-fleet && ! curl -f 127.0.0.1:7402/readyz",
    );
    let output = site.machine(A).run_ok(&guide_code_block("automation", "sh", 1));
    let token = first_token(&output);
    site.machine(A)
        .retry_until_ok("lvsctl token create --roles director --for 1s >expired; sleep 1");
    let expired = site.machine(A).run_ok("cat expired");
    let mut wrong: Vec<&str> = token.split('-').collect();
    wrong[2] = first_token(&expired).split('-').nth(2).unwrap();

    let token_uses = || site.machine(A).run_ok("lvsctl token list -o json | grep uses");
    let before = token_uses();
    let occupy_port = "systemd-run -u taken python3 -m http.server 7400; until curl 127.0.0.1:7400; do sleep 0.2; done";
    for (name, (prepare, token, error)) in names[1..].iter().zip([
        ("true", wrong.join("-").as_str(), "refused the join request: .*token"),
        ("true", first_token(&expired), "refused the join request: .*expired"),
        (occupy_port, token, "cannot listen on listen.grpc"),
    ]) {
        site.machine(name).run_ok(&format!("{prepare}; echo {token} >{TOKEN_PATH}"));
        wait_for_log(&site, name, error);
    }
    assert_eq!(token_uses(), before);
    site.machine(names[3]).run_ok("systemctl stop taken");
    for name in &names[1..] {
        site.machine(name).run_ok(&format!("printf '{token}\\r\\n' >{TOKEN_PATH}"));
    }
    site.machine(A).retry_until_ok(&converged_command(5));
    site.machine(B)
        .run_ok("lvs-agent check-config; systemctl restart lvs-agent; systemctl reload lvs-agent");
    site.machine(B).retry_until_ok(
        "curl -f 127.0.0.1:7402/readyz; [ $(lvsctl node list | grep -c ' voter ') = 5 ]",
    );

    site.reimage(A);
    provision(&site, A);
    site.machine(A).run_ok(&format!("echo {token} >{TOKEN_PATH}"));
    site.machine(A).retry_until_ok(&converged_command(5));
}

#[test]
fn reimaged_node_of_a_pair_logs_the_command_that_lets_it_rejoin() {
    let mut site = Site::boot_nodes(&MACHINES[..2]);
    provision(&site, A);
    let output = site.machine(A).run_ok(&guide_code_block("automation", "sh", 1));
    let write_token = format!("echo {} >{TOKEN_PATH}", first_token(&output));
    // Join without `[join]`, and with a read-only file to which the missing keys cannot be added.
    site.machine(B).run_ok(&format!(
        "dpkg -i lvsmesh_*.deb; {write_token}; cd /etc/lvsmesh; echo '{}' >agent.toml; mount --bind -o ro $PWD $PWD
         lvs-agent join 192.168.3.101 --token-file {TOKEN_PATH}; systemctl start lvs-agent", timing_config()));
    site.machine(A).retry_until_ok("[ $(lvsctl node list | grep -c ' voter ') = 2 ]");
    site.reimage(B);
    provision(&site, B);
    site.machine(B).run_ok(&write_token);
    wait_for_log(&site, B, "lvsctl node remove .* --force");
    site.machine(A)
        .run_ok("curl -f 127.0.0.1:7402/healthz; lvsctl node remove lvs-2 --force --yes");
    site.machine(B).retry_until_ok(&converged_command(2));
}

#[test]
fn waiting_machine_with_a_duplicate_name_evicts_nobody_but_a_reimaged_node_returns() {
    let mut site = Site::boot_nodes(&MACHINES[..4]);
    let (third, (twin, twin_address)) = (MACHINES[2].0, MACHINES[3]);
    for name in [A, B, third] {
        provision(&site, name);
    }
    site.machine(A).run_ok(&guide_code_block("automation", "sh", 1));
    site.machine(A).retry_until_ok("lvsctl token create --roles director --uses 100 >token");
    let write_token = format!("echo '{}' >{TOKEN_PATH}", site.machine(A).run_ok("cat token"));
    for name in [B, third] {
        site.machine(name).run_ok(&write_token);
    }
    let three_voters = "[ $(lvsctl node list -o json | grep -c '\"voter\"') = 3 ]";
    site.machine(A).retry_until_ok(three_voters);
    let shows = |command: &str, text: &str| format!("lvsctl {command} -o json | grep '{text}'");

    site.machine(twin).run_ok(&format!("echo {third} >/etc/hostname; hostname {third}"));
    provision(&site, twin);
    site.machine(twin).run_ok(&write_token);
    wait_for_log(&site, twin, "is already running at");
    let warning = format!("refusing a second machine named {third} at {twin_address}");
    site.machine(A).retry_until_ok(&shows("status", &warning));

    site.reboot(third, |site| wait_for_log(site, twin, "already exists at another address"));
    site.machine(third).retry_until_ok("curl -f 127.0.0.1:7402/readyz && lvsctl status");
    let history = site.machine(A).run_ok("lvsctl history --acts; lvsctl events");
    assert!(!history.contains("replace"), "{history}");

    site.reimage(third);
    provision(&site, third);
    site.machine(third).run_ok(&write_token);
    let address = MACHINES[2].1;
    for (command, text) in [
        ("events", format!("node {third} was replaced: it joined again from {address}")),
        ("history --acts", format!("join {third}: {address}:7400 replaces node")),
    ] {
        site.machine(A).retry_until_ok(&shows(command, &text));
    }
    site.machine(third).retry_until_ok(three_voters);
    site.machine(twin).run_ok("if lvs-agent in-fleet; then exit 1; fi");
}

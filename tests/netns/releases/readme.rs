//! Runs the installation commands of `README.md` and the manual verbatim, on three machines that boot their own systemd
//! and have only the package. `tests/balancing/ipvs_readme.rs` does the same with IPVS.

#[path = "../../tidy/manual/markdown.rs"]
pub(crate) mod markdown;

use std::path::Path;
use std::time::Duration;

use lvsmesh_tests::document::{LVS_1, RS_1};
use lvsmesh_tests::readme::{self, Example};
use lvsmesh_tests::routed;
use lvsmesh_tests::site::{ROLES, Site};
use lvsmesh_tests::timing::{eventually, poll_until};

use markdown::{fenced_blocks, section};

fn read_doc(name: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests are in the tree");
    std::fs::read_to_string(root.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

#[test]
fn readme_commands_install_and_run_a_fleet() {
    let example = Example::read();
    let commands = [example.setup_commands.as_str(), example.apply_commands.as_str()];
    // All other commands must be the floating IP guide's, which its test runs, or scripts, which `tests/tidy` checks.
    let guide = fenced_blocks(&read_doc("docs/guides/floating-ip.md"), Some("sh"));
    let all = fenced_blocks(&read_doc("README.md"), Some("sh"));
    let all = all.into_iter().filter(|it| !commands.contains(&it.as_str()) && !guide.contains(it));
    let others: Vec<String> = all
        .flat_map(|block| block.lines().map(str::to_owned).collect::<Vec<_>>())
        .filter(|line| !line.starts_with("deploy/") && !line.starts_with("tests/"))
        .collect();
    assert_eq!(others, [""; 0], "nobody runs these commands of README.md");
    let count = commands.concat().replace("&&", "\n").lines().count();
    assert!(count <= 8, "more than people want to type");

    let site = Site::boot(Path::new("/"));
    example.follow(&site);
    for (name, roles) in ROLES {
        let file = site.machine(name).run_ok("cat /etc/lvsmesh/agent.toml");
        for line in [
            format!("name = {name:?}"),
            format!("roles = {roles}"),
            format!("addresses = [\"{}\"]", site.lab.node(name).address),
        ] {
            assert!(file.lines().any(|found| found == line), "{name} has no `{line}`:\n{file}");
        }
    }
    assert_operator_lifecycle(&site);
    assert_hung_command_is_killed(&site);
}

#[test]
fn packaged_agent_reads_bird_sessions_with_the_guides_setup() {
    let site = Site::boot(Path::new("/"));
    let director = site.machine(LVS_1.0);
    site.run_commands("apt install ./lvsmesh_*.deb # on lvs-1\nlvs-agent init --fleet routed && systemctl enable --now lvs-agent # on lvs-1");
    let guide = fenced_blocks(&read_doc("docs/guides/routed.md"), Some("sh")).remove(0);
    director
        .run_ok(guide.strip_prefix("apt install bird2\n").expect("the machine has BIRD already"));
    // On a kernel without dummy devices, use empty bridges instead.
    director.run_ok("until lvsctl status; do sleep 1; done; ip link add probe type dummy || for it in quiet spare ready; do ip link add lvs-$it type bridge; done");
    std::fs::write(director.host_path("/root/routed.yaml"), routed::document("", "", "", []))
        .unwrap();
    director.run_ok("lvsctl apply -f /root/routed.yaml");
    let mut status = String::new();
    let matched = poll_until(Duration::from_secs(30), || {
        status = String::from_utf8_lossy(
            &director.run("ip address show lvs-ready; lvsctl status").stdout,
        )
        .into_owned();
        (status.contains("BGP session router4 is down")
            && status.contains(&format!("inet {}/32", routed::VIP)))
        .then_some(())
    });
    assert!(matched.is_some(), "{status}");
}

/// The tracked command runs as another user, so the systemd unit must allow the agent to kill it.
fn assert_hung_command_is_killed(site: &Site) {
    let director = site.machine(LVS_1.0);
    director.run_ok(
        r#"sed -i '$a [track]\ncommands.hangs = ["/bin/sleep", "600"]\ntimeout = "1s"\ninterval = "1h"' /etc/lvsmesh/agent.toml
        systemctl restart lvs-agent"#,
    );
    eventually("its time is over", Duration::from_secs(30), || {
        director.run_ok("journalctl -u lvs-agent").contains("`hangs`: timed out").then_some(())
    });
    eventually("it is gone", Duration::from_secs(10), || {
        (!director.run("pidof sleep").status.success()).then_some(())
    });
}

/// Creates, uses and revokes an operator with the manual's commands. The operator works on a fleet node, where she is
/// only local root until she logs in.
fn assert_operator_lifecycle(site: &Site) {
    let security = read_doc("docs/security.md");
    let part = section(&security, "## Operators").expect("it says how to get one");
    let [create, login, revoke] = &fenced_blocks(part, Some("sh"))[..] else {
        panic!("not three blocks: {part}")
    };
    let (director, workstation) = (site.machine(LVS_1.0), site.machine(RS_1.0));
    // Without IPVS the two directors become ineligible in turn, and each time the voters elect another leader.
    let ineligible = if Path::new("/proc/net/ip_vs").exists() { 0 } else { 2 };
    eventually("the fleet has settled", Duration::from_secs(60), || {
        let status = director.run("lvsctl status");
        let found = String::from_utf8_lossy(&status.stdout).matches("cannot hold VIPs").count();
        (status.status.code() != Some(6) && found == ineligible).then_some(())
    });
    let whoami = || workstation.run("lvsctl auth whoami");
    assert!(String::from_utf8_lossy(&whoami().stdout).contains("local/rs-1"));
    // The real server is often the leader now, and must transfer leadership to a director for this command.
    director.run_ok(create);
    // Copy the file, as a user would with scp.
    std::fs::copy(director.host_path("/root/ada.login"), workstation.host_path("/root/ada.login"))
        .expect("it was written");
    let output = workstation.run_ok(login);
    for expected in ["operator/ada", "editor", readme::FLEET] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    workstation.run_ok(
        "lvsctl get >mine.yaml; sed -i '1i # mine' mine.yaml; lvsctl apply -f mine.yaml; lvsctl auth can-i apply",
    );
    let refused = workstation.run("lvsctl token create");
    let text = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(9), "{text}");
    let reason = "operator/ada has the role editor, but this operation requires the role admin";
    assert!(text.contains(reason), "{text}");
    director.run_ok(revoke);
    let revoked =
        poll_until(Duration::from_secs(10), || (whoami().status.code() == Some(9)).then_some(()));
    assert!(revoked.is_some(), "{:?}", whoami());
    let history = director.run_ok("lvsctl history");
    assert!(history.contains("operator revoke ada"), "{history}");
}

#[test]
fn manual_commands_run_a_fleet_with_certificates_from_files() {
    let example = Example::read();
    let (install, run) = example.setup_commands.split_once('\n').expect("several lines");
    let security = read_doc("docs/security.md");
    let part = section(&security, "## Certificates from files").expect("it says how to make them");
    let [create_certificates, install_certificates, create_operator] =
        &fenced_blocks(part, Some("sh"))[..]
    else {
        panic!("not three blocks: {part}")
    };
    let [configuration] = &fenced_blocks(part, Some("toml"))[..] else {
        panic!("not one file: {part}")
    };

    let site = Site::boot(Path::new("/"));
    let first = site.machine(LVS_1.0);
    first.run_ok(create_certificates);
    first.run_ok(create_operator);
    for (name, roles) in ROLES {
        let machine = site.machine(name);
        machine.run_ok(install);
        // Copy the files, as a user would with scp.
        for file in ["ca.pem".to_owned(), format!("{name}.pem"), format!("{name}.key")] {
            let (from, to) =
                (first.host_path("/root").join(&file), machine.host_path("/root").join(&file));
            let text = std::fs::read(&from).expect("the first machine made it");
            std::fs::write(to, text).expect("there is room");
        }
        machine.run_ok(install_certificates);
        let mut file = configuration.clone();
        for (key, value) in [
            ("name", format!("{name:?}")),
            ("roles", roles.to_owned()),
            ("addresses", format!("[\"{}\"]", site.lab.node(name).address)),
        ] {
            let line = file.lines().find(|line| line.starts_with(&format!("{key} = ")));
            let line = line.unwrap_or_else(|| panic!("the agent.toml has no {key}")).to_owned();
            file = file.replace(&line, &format!("{key} = {value}"));
        }
        machine.run_ok(&format!("cat >/etc/lvsmesh/agent.toml <<'END'\n{file}END"));
    }
    Example { setup_commands: run.replace(" --token TOKEN", ""), ..example.clone() }.follow(&site);
}

//! A standby whose scripts or discovery files would make a failover change more than the holder.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::document::{Document, VIP};
use lvsmesh_tests::{eventually, timing};

use super::{A, B, append_config_and_reload};

fn script(name: &str, subject: &str) -> String {
    format!("[notify.script.{name}]\n{subject}\nuser = 'root'\ncommand = ['true']\n")
}

#[test]
fn script_for_an_unknown_group_or_service_is_a_warning_and_its_director_still_takes_over() {
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    let _runners = append_config_and_reload(&cluster, &script("known", "vip = 'web'"));
    cluster.wait_for_output(A, "status", 0, "");

    let standby = &cluster.agents[B];
    standby.append_config(&script("assign", "vip = 'www'"));
    standby.append_config(&script("page", &format!("service = '[{VIP}]:tcp:80'")));
    standby.append_config("[notify.instances]\nmail = 'VI_2'\n");
    standby.run_subcommand_ok(&["reload"]);
    for (key, object) in [
        ("script.assign", "VIP group `www`".to_owned()),
        ("script.page", format!("service `[{VIP}]:tcp:80`")),
        ("instances.mail", "VIP group `mail`".to_owned()),
    ] {
        let warning = format!(
            "`notify.{key}` in agent.toml has no effect, because the document has no {object}"
        );
        cluster.wait_for_output(A, "status -o json", 3, &format!("lvs-2: {warning}"));
        cluster.wait_for_output(A, "doctor lvs-2 -o json", 3, &warning);
    }
    cluster.wait_for_output(A, "node can-stop lvs-1", 0, "");
    cluster.ctl(A).fail_over(&["--to", B]);

    cluster.wait_for_output(
        B,
        "vip add www 192.168.3.120 interface=eth0 vrrp.vrid=60 trial=true",
        0,
        "",
    );
    cluster.wait_for_status(B, "a group on trial is known", |status| {
        let warnings = status.all_warnings();
        warnings.contains("notify.script.page") && !warnings.contains("notify.script.assign")
    });
}

#[test]
fn renaming_a_group_needs_consent_until_every_director_has_a_script_for_the_new_name() {
    let cluster = Cluster::start_fleet("auto", Topology::Pair);
    let _runners = append_config_and_reload(&cluster, &script("assign", "vip = 'second'"));
    let renamed = cluster.document().to_yaml().replace("name: second", "name: third");
    let apply = || cluster.ctl(A).apply_without_consent(&renamed, &["--refuse-outage"]);
    let prepare = |name: &str| {
        cluster.agents[name].append_config(&script("assign-new", "vip = 'third'"));
        cluster.agents[name].run_subcommand_ok(&["reload"]);
    };
    for (directors, next) in [("lvs-1, lvs-2", A), ("lvs-2", B)] {
        let refused = apply();
        let outage =
            format!("`notify.script.assign` in the agent.toml of {directors} no longer applies");
        assert_ne!(refused.code, 0, "{refused:?}");
        assert!(format!("{}{}", refused.out, refused.err).contains(&outage), "{refused:?}");
        prepare(next);
    }
    let _applied = apply().expect_success();
    cluster.wait_for_output(A, "status -o json", 3, "the document has no VIP group `second`");
}

#[test]
fn discovery_file_that_differs_from_the_holders_is_a_warning_until_it_is_replaced() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    // Each agent sees its own directory at this path.
    let shared = cluster.lab.directory("discovery");
    let own_directories = [A, B].map(|name| cluster.lab.directory(name).join("discovery"));
    let write = |director: usize, file: &str, text: &str| {
        let draft = own_directories[director].join("draft");
        std::fs::write(&draft, text).unwrap();
        std::fs::rename(&draft, own_directories[director].join(file)).unwrap();
    };
    for (name, own) in [A, B].into_iter().zip(&own_directories) {
        std::fs::create_dir(own).unwrap();
        let mount = format!("mount --bind {} {}", own.display(), shared.display());
        let unshare = r#"test "$UNSHARED" || exec env UNSHARED=1 unshare --mount "$0" "$@""#;
        cluster.restart_with_prelude(name, &format!("{unshare}\n{mount}"));
        cluster.converge_on_first_director();
    }
    let old = r#"[{"targets": ["10.9.0.1:80", "10.9.0.2:80"]}]"#;
    for (director, file) in [(0, "stale.json"), (1, "stale.json"), (0, "same.json")] {
        write(director, file, old);
    }
    let pool = |name: &str| {
        let path = shared.join(format!("{name}.json"));
        format!(
            "{{ name: {name}, check: none, discovery: {{ file: {{ path: {} }} }} }}",
            path.display()
        )
    };
    let pools_and_services = format!("pools: [{}, {}]\n", pool("stale"), pool("same"));
    let document = Document { pools_and_services, ..cluster.document() };
    let _applied = cluster.ctl(A).apply(&document.to_yaml(), &[]).expect_success();
    cluster.wait_for_status(A, "the pools are filled", |status| {
        status.pools.iter().filter(|pool| pool.real_servers == 2).count() == 2
    });

    // The same servers in another order and format, while the pool may still have a removed one.
    let new = r#"[{"targets": ["10.9.0.1:80", "10.9.0.3:80"]}]"#;
    write(0, "same.json", new);
    let reordered =
        r#"[ {"targets": ["10.9.0.3:80"], "weight": 1}, {"targets": ["10.9.0.1:80"]} ]"#;
    write(1, "same.json", reordered);
    write(0, "stale.json", new);
    let status = || cluster.ctl(A).run(&["status", "-o", "json"]).out;
    let warning = "stale.json lists other real servers or weights than that of lvs-1";
    eventually("the warning", Duration::from_secs(120), || {
        status().contains(warning).then_some(())
    });
    cluster.wait_for_output(A, "doctor lvs-2 -o json", 3, "stale.json on every director");
    cluster.wait_for_output(A, "node can-stop lvs-1", 0, "");
    timing::assert_no_fault_for("equal lists", Duration::from_secs(6), || {
        Some(status()).filter(|it| it.contains("same.json lists"))
    });

    write(1, "stale.json", new);
    cluster.wait_for_status(A, "the warning ends", |it| !it.all_warnings().contains(warning));
}

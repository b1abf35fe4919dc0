//! Removals with `--drain` can run at the same time.

use lvsmesh_tests::document::Document;
use lvsmesh_tests::{Fleet, Lab};

#[test]
fn each_removal_drains_once_and_succeeds() {
    Lab::require_ipvs();
    let fleet = Fleet::start();
    let servers = [1, 2, 3, 4].map(|host| format!("{{ address: 192.168.3.5{host}, port: 80 }}"));
    let pools_and_services = format!(
        "pools: [{{ name: web, real_servers: [{}] }}]
services: [{{ name: web, vip: web, port: 80, pool: web, probe: false }}]",
        servers.join(", ")
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    let revision = fleet.wait_until_converged();
    let _holder = fleet.wait_for_holder();
    std::thread::scope(|scope| {
        for server in ["192.168.3.51:80", "192.168.3.52:80", "192.168.3.53:80"] {
            let remove = ["realserver", "remove", server, "--pool", "web", "--drain", "1m"];
            let ctl = &fleet.ctl;
            scope.spawn(move || ctl.run(&remove).expect_success());
        }
    });
    assert_eq!(fleet.wait_until_converged(), revision + 6);
    assert_eq!(fleet.ctl.status().unwrap().services[0].total, 1);
}

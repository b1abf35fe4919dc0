//! `docs/guides/kubernetes.md`, with two real API servers.

use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::peers::Kubernetes;
use lvsmesh_tests::pki::CertificateAuthority;
use lvsmesh_tests::site::Site;

use super::{A, B, Traffic, guide_code_block};
use crate::floating_ip::untracked_pair_commands;

#[test]
fn kubectl_and_kubeadm_reach_the_vip_from_every_node_after_an_api_server_dies() {
    let site = Site::boot_nodes(&[LVS_1, LVS_2, RS_1]);
    site.run_commands(&untracked_pair_commands()[0]);
    for name in [A, B] {
        site.machine(name).run_ok(&format!(
            "echo '{}' >>/etc/lvsmesh/agent.toml",
            guide_code_block("kubernetes", "toml", 0)
        ));
    }
    site.run_commands(&untracked_pair_commands()[1].replace("--wait ready", ""));
    let (lab, traffic) = (&site.lab, Traffic::start(&site));
    traffic.wait_until_served_by("lvs");

    let certificate = CertificateAuthority::new("etcd").issue_node(&lab.directory(A), "etcd");
    let mut cluster = Kubernetes::start(lab, lab.node(A), &certificate);
    traffic.wait_until_served_by(A);

    let run = |name: &str, lines: &str| {
        eventually(lines, Duration::from_secs(60), || {
            Kubernetes::run_as_admin(&lab.directory(A), lab.node(name), lines)
        })
    };
    run(
        A,
        "for phase in bootstrap-token 'upload-config all'; do
           kubeadm init phase $phase --config kubeadm.yaml --kubeconfig $KUBECONFIG; done",
    );
    // The controller manager exits unless an API server is healthy within 10 s.
    run(A, "kubectl get --raw /readyz");
    let _controllers = cluster.start_controller_manager();
    let join = run(A, "kubeadm token create --print-join-command")
        .replace(" join ", " join phase preflight --ignore-preflight-errors all ");
    assert!(join.contains(&VIP.to_string()), "{join}");
    let example = guide_code_block("kubernetes", "text", 0);
    let (kubectl, expected) = example[2..].split_once('\n').unwrap();
    let assert_works_on_every_node = || {
        for name in [A, B, RS_1.0, CLIENT.0] {
            assert_eq!(run(name, kubectl), expected.trim());
            run(name, &join);
        }
    };
    assert_works_on_every_node();
    let _second = cluster.start_api_server(lab.node(B));

    for name in [A, B] {
        site.machine(name).run_ok("mkdir -p /etc/lvsmesh/secrets");
        let secrets = site.machine(name).host_path("/etc/lvsmesh");
        let recipe = guide_code_block("discovery", "sh", 1)
            .replace("/etc/lvsmesh", secrets.to_str().unwrap());
        // Ignore errors, because the account already exists on the second run.
        run(A, &format!("set +e\n{recipe}"));
    }
    cluster.publish(&[("192.168.3.3:80", 1)]);
    // Omit the service, which would need IPVS.
    let document = guide_code_block("kubernetes", "yaml", 0);
    site.machine(A)
        .run_ok(&format!("echo '{document}' | sed '/^services/,$d' | lvsctl apply -f - --yes"));

    site.machine(A).fail_over_to("lvs-1");
    site.machine(A).retry_until_ok("lvsctl node can-stop lvs-1");
    cluster.kill();
    traffic.wait_until_served_by(B);
    assert_works_on_every_node();
    site.machine(B).retry_until_ok("lvsctl status | grep 'ingress *kubernetes *1 *synced'");
}

//! IPVS setups behave the same under lvsmesh and keepalived. The setups in this file share two machines, because
//! emulated machines take minutes to boot.

mod bindto_omega_sorry;

use std::io::Write as _;
use std::net::UdpSocket;

use lvsmesh_tests::Lab;
use lvsmesh_tests::differential::Event::{Dies, On, Returns};
use lvsmesh_tests::differential::{RS_2, Scenario, Testbed};
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::peers::start_nonconforming_servers;

const A: &str = LVS_1.0;
const B: &str = LVS_2.0;

const DNS: Scenario = Scenario {
    config: r"
vrrp_instance DNS {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100/24
    }
}
virtual_server 192.168.3.100 53 {
    delay_loop 2
    lb_algo wrr
    lb_kind DR
    protocol UDP
    ops
    real_server 192.168.3.3 53 {
        weight 3
        DNS_CHECK {
            retry 1
        }
    }
    real_server 192.168.3.4 53 {
        DNS_CHECK {
            name example.org
            retry 1
        }
    }
}",
    priorities: &[101, 100],
    setup_script: "",
    initial_real_server_count: 2,
    events: &[(Dies(RS_2.0), A, 1), (Returns(RS_2.0), A, 2), (Dies(A), B, 2), (Returns(A), A, 2)],
    expected_difference: None,
};

const MISC_CHECK: Scenario = Scenario {
    config: r#"
track_file off {
    file /run/off
}
vrrp_instance WEB {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100
    }
}
virtual_server 192.168.3.100 80 {
    delay_loop 5
    lb_algo wlc
    lb_kind DR
    protocol TCP
    persistence_timeout 50
    real_server 192.168.3.3 80 {
        MISC_CHECK {
            misc_path "/usr/local/bin/alive -h192.168.3.3 -p 80"
        }
        FILE_CHECK {
            track_file off
            weight 0
        }
    }
    real_server 192.168.3.4 80 {
        notify_down "/usr/local/bin/record rs-2 down"
        MISC_CHECK {
            misc_path "/usr/local/bin/alive -h192.168.3.4 -p 80"
        }
    }
}"#,
    setup_script: r#"echo 0 >/run/off; printf '#!/bin/bash\n[ $# = 3 ] && exec 3</dev/tcp/${1#-h}/$3\n' >/usr/local/bin/alive; chmod 755 /usr/local/bin/alive"#,
    events: &[
        (Dies(RS_2.0), A, 1),
        (Returns(RS_2.0), A, 2),
        (On(A, "echo 1 >/run/off"), A, 1),
        (On(A, "echo 0 >/run/off"), A, 2),
    ],
    ..DNS
};

const HTTPS: Scenario = Scenario {
    config: include_str!("../data/keepalived-awkward.conf"),
    initial_real_server_count: 11,
    events: &[(Dies(RS_1.0), A, 0), (Returns(RS_1.0), A, 11)],
    ..DNS
};

const MYSQL: Scenario = Scenario {
    config: r#"
vrrp_instance DB {
    state BACKUP
    nopreempt
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100
    }
}
virtual_server 192.168.3.100 3306 {
    delay_loop 2
    lb_algo rr
    lb_kind DR
    protocol TCP
    real_server OWN 3306 {
        notify_down "/usr/bin/systemctl stop --no-block keepalived"
        TCP_CHECK {
            connect_timeout 3
        }
    }
}"#,
    setup_script: "printf 'listen db\n bind :3306\n' >/run/db.cfg; killall -0 haproxy || haproxy -D -f /run/db.cfg >/dev/null 2>&1",
    initial_real_server_count: 0,
    events: &[
        (On(A, "killall -w haproxy"), B, 0),
        (On(A, "haproxy -D -f /run/db.cfg >/dev/null 2>&1; systemctl start DAEMON"), B, 0),
        (Dies(B), A, 0),
        (Returns(B), A, 0),
    ],
    expected_difference: Some("assumed to be the director itself"),
    ..DNS
};

#[test]
fn dns_misc_check_https_and_mysql_setups_behave_as_under_keepalived() {
    Lab::require_ipvs();
    let bench = Testbed::boot(2);
    let _pages = [RS_1.0, RS_2.0].map(|name| {
        let node = bench.lab.node(name);
        let dns_socket = node.namespace.run_inside(|| UdpSocket::bind((node.address, 53))).unwrap();
        // A DNS query with the response bit set is a valid empty response.
        std::thread::spawn(move || {
            let mut message = [0; 512];
            while let Ok((length, from)) = dns_socket.recv_from(&mut message) {
                message[2] |= 0x80;
                drop(dns_socket.send_to(&message[..length], from));
            }
        });
        WebServer::start(node, 80)
    });
    let _servers = start_nonconforming_servers(&bench.lab, bench.lab.node(RS_1.0));
    let setups = [("DNS", DNS), ("MISC_CHECK", MISC_CHECK), ("HTTPS", HTTPS), ("MySQL", MYSQL)];
    for (name, setup) in setups {
        // Not captured by the harness. Together, the setups can take longer than the runner waits for output.
        writeln!(std::io::stderr(), "comparing {name}").unwrap();
        bench.compare_with_keepalived(&setup);
    }
}

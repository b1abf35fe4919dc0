//! Formats the output of `ipvsadm -L --timeout` and `ipvsadm -L --daemon`.

use lvsmesh_proto::v1::{GetIpvsConfigResponse, IpvsDaemon};
use serde::Serialize;

/// Formats the connection timeouts as `ipvsadm -L --timeout` does.
pub fn timeouts(config: &GetIpvsConfigResponse) -> String {
    let timeouts = config.timeouts.unwrap_or_default();
    format!("Timeout (tcp tcpfin udp): {} {} {}\n", timeouts.tcp, timeouts.tcp_fin, timeouts.udp)
}

/// Formats one line per running sync daemon, as `ipvsadm -L --daemon` does.
pub fn daemons(config: &GetIpvsConfigResponse) -> String {
    config.daemons.iter().map(format_daemon).collect()
}

fn format_daemon(daemon: &IpvsDaemon) -> String {
    let mut text = format!(
        "{} sync daemon (mcast={}, syncid={}",
        daemon.role, daemon.interface, daemon.sync_id
    );
    // Omit the fields that old kernels do not report.
    if daemon.max_length != 0 {
        text += &format!(", maxlen={}", daemon.max_length);
    }
    if !daemon.group.is_empty() {
        text += &format!(", group={}", daemon.group);
    }
    if daemon.port != 0 {
        text += &format!(", port={}", daemon.port);
    }
    if daemon.ttl != 0 {
        text += &format!(", ttl={}", daemon.ttl);
    }
    text + ")\n"
}

/// One node's timeouts.
#[derive(Debug, Serialize)]
pub struct Timeouts {
    node: String,
    #[serde(flatten)]
    timeouts: lvsmesh_proto::v1::IpvsConnectionTimeouts,
}

pub fn timeouts_json(config: &GetIpvsConfigResponse) -> Timeouts {
    Timeouts { node: config.node.clone(), timeouts: config.timeouts.unwrap_or_default() }
}

/// One node's sync daemons.
#[derive(Debug, Serialize)]
pub struct Daemons {
    node: String,
    daemons: Vec<IpvsDaemon>,
}

pub fn daemons_json(config: &GetIpvsConfigResponse) -> Daemons {
    Daemons { node: config.node.clone(), daemons: config.daemons.clone() }
}

#[cfg(test)]
mod tests {
    use lvsmesh_proto::v1::IpvsConnectionTimeouts;

    use super::*;

    fn master_daemon() -> IpvsDaemon {
        IpvsDaemon {
            role: "master".into(),
            interface: "e0".into(),
            sync_id: 5,
            max_length: 1472,
            group: "224.0.0.81".into(),
            port: 8848,
            ttl: 1,
        }
    }

    /// The expected output is from ipvsadm 1.31 on Linux 6.1.
    #[test]
    fn timeout_and_daemon_lines_match_ipvsadm() {
        let backup = IpvsDaemon {
            role: "backup".into(),
            max_length: 1400,
            group: "ff02::81".into(),
            port: 8849,
            ttl: 3,
            ..master_daemon()
        };
        let config = GetIpvsConfigResponse {
            node: "lvs-1".into(),
            timeouts: Some(IpvsConnectionTimeouts { tcp: 900, tcp_fin: 120, udp: 300 }),
            daemons: vec![master_daemon(), backup],
        };
        assert_eq!(timeouts(&config), "Timeout (tcp tcpfin udp): 900 120 300\n");
        assert_eq!(
            daemons(&config),
            "master sync daemon (mcast=e0, syncid=5, maxlen=1472, group=224.0.0.81, port=8848, ttl=1)\n\
             backup sync daemon (mcast=e0, syncid=5, maxlen=1400, group=ff02::81, port=8849, ttl=3)\n"
        );
        assert_eq!(daemons(&GetIpvsConfigResponse::default()), "");
    }

    #[test]
    fn daemon_fields_missing_on_old_kernels_are_omitted() {
        let old =
            IpvsDaemon { max_length: 0, group: String::new(), port: 0, ttl: 0, ..master_daemon() };
        assert_eq!(format_daemon(&old), "master sync daemon (mcast=e0, syncid=5)\n");
    }
}

//! Formats connections as `ipvsadm -Lnc` does.

use lvsmesh_proto::v1::IpvsConnection;

use super::format_endpoint;

/// Formats connections in the given order. `show_engines` adds the two columns of `ipvsadm -Lnc --persistent-conn`.
pub fn connections<'a>(
    connections: impl IntoIterator<Item = &'a IpvsConnection>,
    show_engines: bool,
) -> String {
    let extra_headings = if show_engines { "        pe name          pe_data" } else { "" };
    let mut text = format!(
        "IPVS connection entries\npro expire state       source             virtual            destination{extra_headings}\n"
    );
    for connection in connections {
        text += &format_connection(connection, show_engines);
    }
    text
}

fn format_connection(connection: &IpvsConnection, show_engines: bool) -> String {
    let seconds = connection.expires_seconds;
    let mut destination =
        format_endpoint(&connection.destination_address, connection.destination_port);
    // The destination is padded only if the engine columns follow, which requires engine data.
    if show_engines && !connection.engine_data.is_empty() {
        destination =
            format!("{destination:<16} {:<18} {}", connection.engine, connection.engine_data);
    }
    format!(
        "{:<3} {:<6} {:<11} {:<18} {:<18} {destination}\n",
        connection.protocol,
        format!("{:02}:{:02}", seconds / 60, seconds % 60),
        connection.state,
        format_endpoint(&connection.client_address, connection.client_port),
        format_endpoint(&connection.virtual_address, connection.virtual_port)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_connection(
        protocol: &str,
        state: &str,
        expires_seconds: u64,
        endpoints: [(&str, u32); 3],
    ) -> IpvsConnection {
        let [client, service, destination] = endpoints;
        IpvsConnection {
            protocol: protocol.into(),
            client_address: client.0.into(),
            client_port: client.1,
            virtual_address: service.0.into(),
            virtual_port: service.1,
            destination_address: destination.0.into(),
            destination_port: destination.1,
            state: state.into(),
            expires_seconds,
            ..IpvsConnection::default()
        }
    }

    /// The expected output comes from running ipvsadm 1.31 (Debian 12) on these connections.
    #[test]
    fn connection_listing_matches_ipvsadm() {
        let (client, vip, real_server) =
            ("192.168.3.1", ("192.168.3.100", 80), ("192.168.3.3", 80));
        let long_ipv6 = ("2001:db8:1111:2222:3333:4444:5555:6666", 80);
        let sip_call = IpvsConnection {
            engine: "sip".into(),
            engine_data: "1234567890@host".into(),
            ..sample_connection(
                "UDP",
                "UDP",
                29,
                [("255.255.255.255", 65_535), ("192.168.3.100", 53), ("192.168.3.3", 53)],
            )
        };
        let samples = [
            sample_connection("TCP", "ESTABLISHED", 899, [(client, 42_194), vip, real_server]),
            sample_connection("TCP", "FIN_WAIT", 119, [(client, 42_195), vip, real_server]),
            sip_call,
            sample_connection(
                "TCP",
                "NONE",
                36_000,
                [("192.168.3.0", 0), ("192.168.3.100", 0), ("192.168.3.3", 0)],
            ),
            sample_connection(
                "IP",
                "NONE",
                49,
                [("192.168.3.0", 0), ("0.0.0.7", 0), ("192.168.3.3", 0)],
            ),
            sample_connection(
                "TCP",
                "ESTABLISHED",
                59,
                [("2001:db8::1", 42_194), ("2001:db8::100", 80), long_ipv6],
            ),
            sample_connection("SCTP", "ESTABLISHED", 6003, [(client, 42_195), vip, real_server]),
            sample_connection("IPv6", "NONE", 4, [("2001:db8::1", 0), ("::7", 0), long_ipv6]),
        ];
        let plain = "\
IPVS connection entries
pro expire state       source             virtual            destination
TCP 14:59  ESTABLISHED 192.168.3.1:42194  192.168.3.100:80   192.168.3.3:80
TCP 01:59  FIN_WAIT    192.168.3.1:42195  192.168.3.100:80   192.168.3.3:80
UDP 00:29  UDP         255.255.255.255:65535 192.168.3.100:53   192.168.3.3:53
TCP 600:00 NONE        192.168.3.0:0      192.168.3.100:0    192.168.3.3:0
IP  00:49  NONE        192.168.3.0:0      0.0.0.7:0          192.168.3.3:0
TCP 00:59  ESTABLISHED [2001:db8::1]:42194 [2001:db8::100]:80 [2001:db8:1111:2222:3333:4444:5555:6666]:80
SCTP 100:03 ESTABLISHED 192.168.3.1:42195  192.168.3.100:80   192.168.3.3:80
IPv6 00:04  NONE        [2001:db8::1]:0    [::7]:0            [2001:db8:1111:2222:3333:4444:5555:6666]:80
";
        assert_eq!(connections(&samples, false), plain);
        let with_engines = plain
            .replacen("destination\n", "destination        pe name          pe_data\n", 1)
            .replacen("3.3:53\n", "3.3:53   sip                1234567890@host\n", 1);
        assert_eq!(connections(&samples, true), with_engines);
    }
}

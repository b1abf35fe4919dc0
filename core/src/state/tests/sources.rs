//! Switching a pool from listed real servers to discovery.

use super::*;

#[test]
fn pool_switched_to_discovery_keeps_listed_servers_until_first_result() {
    for (all_upgraded, kept) in [(true, vec![server(3), server(4)]), (false, vec![])] {
        let mut fleet = Fixture::new();
        let mut listed = document(&[]);
        listed.pools[0].source =
            PoolSource::Listed(vec![RealServer { upper_threshold: 9, ..server(4) }, server(3)]);
        fleet.apply_command(apply_document_command(listed, None));
        fleet.apply_command(server_down_command(4));
        if all_upgraded {
            fleet.apply_command(Command::Observed(Vec::new()));
        }
        let mut with_dns = document(&[]);
        with_dns.pools[0].source = dns_source("web.example");
        fleet.apply_command(apply_document_command(with_dns.clone(), None));
        assert_eq!(fleet.state.real_servers(&with_dns.pools[0]), kept);
        assert_eq!(fleet.is_down(4), all_upgraded, "what its check found stands");
        fleet.apply_command(discovery_result(&[5], SourceStatus::Synced));
        assert_eq!(fleet.state.real_servers(&with_dns.pools[0]), [server(5)]);
    }
}

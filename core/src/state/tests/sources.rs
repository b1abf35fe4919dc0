//! A pool that changes where its real servers come from.

use super::*;

#[test]
fn a_pool_that_gets_a_source_keeps_its_list_until_that_answers() {
    for (all_upgraded, kept) in [(true, vec![server(3), server(4)]), (false, vec![])] {
        let mut fleet = Fixture::new();
        let mut listed = document(&[]);
        listed.pools[0].source =
            PoolSource::Listed(vec![RealServer { upper_threshold: 9, ..server(4) }, server(3)]);
        fleet.run(apply(listed, None));
        fleet.run(down(4));
        if all_upgraded {
            fleet.run(Command::Seen(Vec::new()));
        }
        let mut asked = document(&[]);
        asked.pools[0].source = dns("web.example");
        fleet.run(apply(asked.clone(), None));
        assert_eq!(fleet.state.real_servers(&asked.pools[0]), kept);
        assert_eq!(fleet.is_down(4), all_upgraded, "what its check found stands");
        fleet.run(found(&[5], SourceStatus::Synced));
        assert_eq!(fleet.state.real_servers(&asked.pools[0]), [server(5)]);
    }
}

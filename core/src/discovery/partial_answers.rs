//! Keeps the real servers that an answer lacks, if that answer may have been truncated without an error.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::command::Discovered;
use crate::model::RealServer;

/// A real server is removed once this many partial answers in a row lack it.
const MISSES_UNTIL_REMOVAL: u8 = 10;

/// The real servers of a source's recent answers, each with the number of consecutive answers that have lacked it.
#[derive(Clone, Debug, Default)]
pub struct RecentAnswers(BTreeMap<SocketAddr, (RealServer, u8)>);

impl RecentAnswers {
    /// Starts from a pool's replicated state, so that a new leader's first answer may be partial too. Servers of the
    /// pool's previous source are left out, because no answer will list them.
    #[must_use]
    pub fn from_pool(last: &Discovered) -> Self {
        let listed = last.real_servers.iter().map(|server| (server.socket_addr(), (*server, 0)));
        let is_current =
            |address| !last.unlisted.contains(&address) && !last.inherited.contains(&address);
        Self(listed.filter(|(address, _)| is_current(*address)).collect())
    }

    /// Records an answer. If it `may_be_partial`, appends the servers that stay although it lacks them, and returns a
    /// warning about them. An empty answer stays empty, because it removes no server anyway.
    pub fn fill_in(
        &mut self,
        answer: &mut Vec<RealServer>,
        may_be_partial: bool,
    ) -> Option<String> {
        if answer.is_empty() {
            return None;
        }
        self.0.retain(|_, (_, misses)| {
            *misses += 1;
            may_be_partial && *misses < MISSES_UNTIL_REMOVAL
        });
        self.0.extend(answer.iter().map(|server| (server.socket_addr(), (*server, 0))));
        let listed_count = answer.len();
        answer.extend(self.0.values().filter(|(_, misses)| *misses > 0).map(|(server, _)| *server));
        (answer.len() > listed_count).then(|| {
            format!(
                "the removal of real servers, until {MISSES_UNTIL_REMOVAL} answers in a row lack them, because the \
                 answer may be truncated"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::merge_discovery_result;

    fn servers(hosts: &[u8]) -> Vec<RealServer> {
        hosts.iter().map(|&host| RealServer::new([192, 0, 2, host].into(), 80, 1)).collect()
    }

    #[track_caller]
    fn assert_filled(recent: &mut RecentAnswers, hosts: &[u8], is_partial: bool, expected: &[u8]) {
        let mut answer = servers(hosts);
        let warning = recent.fill_in(&mut answer, is_partial);
        assert_eq!((answer, warning.is_some()), (servers(expected), hosts != expected));
    }

    #[test]
    fn server_is_removed_by_a_complete_answer_or_the_tenth_partial_one_in_a_row() {
        let mut recent = RecentAnswers::default();
        for is_partial in [false, true] {
            assert_filled(&mut recent, &[1, 2], is_partial, &[1, 2]);
            for _ in 0..9 {
                assert_filled(&mut recent, &[1], true, &[1, 2]);
                assert_filled(&mut recent, &[], is_partial, &[]);
            }
        }
        assert_filled(&mut recent, &[1], true, &[1]);
        assert_filled(&mut recent, &[3], true, &[3, 1]);
        assert_filled(&mut recent, &[3], false, &[3]);
        assert_filled(&mut recent, &[3], true, &[3]);
    }

    #[test]
    fn new_leader_keeps_the_replicated_servers_unless_they_are_draining_or_inherited() {
        let mut last = merge_discovery_result("web", Ok(servers(&[1, 2, 3])), None);
        last.unlisted.insert(last.real_servers[2].socket_addr());
        assert_filled(&mut RecentAnswers::from_pool(&last), &[1], true, &[1, 2]);
        last.inherited.insert(last.real_servers[1].socket_addr());
        assert_filled(&mut RecentAnswers::from_pool(&last), &[1], true, &[1]);
    }
}

//! Tests the probes of a director that has no address on the link.

use std::net::{IpAddr, Ipv4Addr};

use super::*;

const GATEWAY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

struct Director {
    uplink: Uplink,
    now: Mono,
}

impl Director {
    fn new(is_anonymous: bool) -> Self {
        let mut uplink = Uplink::default();
        uplink.is_anonymous = is_anonymous;
        uplink.neighbours =
            Neighbours { references: [GATEWAY].into(), has_gateway: true, ..Neighbours::default() };
        Self { uplink, now: at_ms(0) }
    }

    /// Runs rounds without a reply, and returns the numbers of those with a probe.
    fn run(&mut self, rounds: u32, is_answered_elsewhere: bool) -> Vec<u32> {
        let has_probe = |_: &u32| {
            self.now = self.now.after(PROBE_INTERVAL);
            self.uplink.record_other_directors(is_answered_elsewhere);
            self.uplink.step((self.now, true), (HOLDER, &Inquiries::new()), || 0)
                && self.uplink.targets().contains(&GATEWAY)
        };
        (1..=rounds).filter(has_probe).collect()
    }
}

#[test]
fn probes_become_rare_only_if_they_are_anonymous_and_no_director_gets_replies() {
    let rare = [1, 2, 3, 4, 5, 7, 11, 19, 35, 67, 131, 259, 387];
    assert_eq!(Director::new(true).run(400, false), rare);
    for (is_anonymous, is_answered_elsewhere) in [(true, true), (false, false)] {
        let mut director = Director::new(is_anonymous);
        assert_eq!(director.run(400, is_answered_elsewhere).len(), 400);
        assert_eq!(director.uplink.is_connected(), Some(false));
    }
}

#[test]
fn silence_is_tested_again_when_another_director_gets_replies() {
    let mut director = Director::new(true);
    director.run(200, false);
    assert_eq!(director.run(3, true), [1, 2, 3]);
    assert_eq!(director.uplink.is_connected(), None);
    director.run(1, true);
    assert_eq!(director.uplink.is_connected(), Some(false));
}

#[test]
fn reply_or_other_packet_of_the_gateway_ends_the_pause() {
    let mut director = Director::new(true);
    director.run(200, false);
    director.uplink.record_running_reference();
    assert_eq!(director.run(3, false), [1, 3]);
    director.uplink.record_replies(director.now, [GATEWAY]);
    assert_eq!(director.run(3, false), [1, 2, 3]);
}

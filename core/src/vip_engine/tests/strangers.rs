//! The probes that find strangers, and the senders that are none.

use super::*;

fn take_probes(director: &mut Director) -> usize {
    director.take_effects().iter().filter(|it| matches!(it, GroupEffect::Probe(_))).count()
}

#[test]
fn addresses_of_an_interface_take_turns_in_the_survey() {
    // Groups, addresses in each, `garp.interval`; probes in the busiest second, and in 20 s.
    let cases =
        [(1, 21, 0, (4, 42)), (21, 1, 0, (4, 42)), (4, 250, 0, (100, 2000)), (3, 7, 1, (1, 20))];
    for (groups, addresses, interval, expected) in cases {
        let mut holder = Director::without_groups(Policy::Strict);
        for group in 0..groups {
            let addresses = (1..=addresses).map(|last| [10, 0, group, last].into()).collect();
            let mut vip = Vip::new(&group.to_string(), "eth0", group + 1, addresses);
            vip.garp.interval = Duration::from_secs(interval);
            holder.set_group(GroupId(group.into()), vip);
        }
        holder.elect();
        holder.run(20_000);
        holder.take_effects();
        let seconds = [(); 20].map(|()| {
            holder.run(1000);
            take_probes(&mut holder)
        });
        assert_eq!((*seconds.iter().max().unwrap(), seconds.iter().sum()), expected, "{seconds:?}");
    }
}

#[test]
fn holders_other_interface_is_no_stranger() {
    let mut holder = Director::holder(Policy::Vrrp, web());
    holder.send(Input::PeerSenders([(PEER, [].into())].into()));
    holder.receive_claim(VIP);
    let (mac, _) = holder.group().strangers(holder.now).next().unwrap();
    holder.send(Input::OwnMacs([mac].into()));
    holder.receive_claim(VIP);
    assert_eq!(holder.group().strangers(holder.now).count(), 0);
}

#[test]
fn agents_advert_from_any_vip_is_a_members() {
    for (source, is_foreign) in [(VIP, false), (ip(200), false), (FOREIGN_ADDRESS, true)] {
        let mut standby = Director::standby(Policy::Strict, web());
        standby.set_group(GroupId(1), Vip::new("other", "eth0", 52, vec![ip(200)]));
        standby.send(Input::PeerSenders([(PEER, [].into())].into()));
        for _ in 0..5 {
            let decoded =
                Ok(Received { advert: advert(200), checksum: Checksum::Pseudo, hmac: false });
            let packet = ReceivedAdvert {
                source,
                destination: GROUP.into(),
                ttl: TTL,
                marked: true,
                decoded,
            };
            standby.send(Input::Packet(ID, Packet::Advert(packet)));
            standby.run(1000);
        }
        assert_eq!(standby.group().foreign_master(standby.now).is_some(), is_foreign, "{source}");
    }
}

//! A new holder announces a failover set only once it has the set's routes.

use super::*;
use crate::model::VipRoute;

const OUTSIDE: GroupId = GroupId(1);

/// Returns a router at the moment at which it has claimed both its groups. Only the outside group has a route.
fn new_holder(inside: Vip, has_route: bool) -> Director {
    let mut outside = Vip::new("outside", "eth0", 52, vec![ip(200)]);
    outside.routes.extend(has_route.then(|| VipRoute::new("0.0.0.0/0".parse().unwrap())));
    let mut director = Director::standby(Policy::Strict, inside);
    director.set_group(OUTSIDE, outside);
    director.elect();
    for _ in 0..10_000 {
        if director.engine.groups().all(Group::is_claimed) {
            return director;
        }
        director.take_effects();
        director.run(1);
    }
    panic!("the groups were not claimed");
}

/// Returns whether the inside group has been announced and advertised since the last call.
fn sent(director: &mut Director) -> (bool, bool) {
    let effects = director.take_effects();
    let is_advert = |it: &GroupEffect| matches!(it, GroupEffect::Advertise(it, AdvertKind::Holder) if it.vrid == 51);
    (effects.contains(&GroupEffect::Announce(VIP)), effects.iter().any(is_advert))
}

fn report_routes(director: &mut Director, groups: &[&str]) {
    director.send(Input::RoutesInstalled(groups.iter().map(|it| (*it).to_owned()).collect()));
}

#[test]
fn inside_group_is_announced_as_soon_as_the_outside_group_has_its_routes() {
    let mut director = new_holder(web(), true);
    director.run(30);
    report_routes(&mut director, &["web"]);
    assert_eq!(sent(&mut director), (false, true));
    report_routes(&mut director, &["web", "outside"]);
    assert_eq!(sent(&mut director), (true, false));
    director.run(21);
    assert!(sent(&mut director).0, "the repetitions count from the first announcement");
}

#[test]
fn wait_ends_after_100_ms_and_includes_the_adverts_of_a_virtual_mac() {
    let mut inside = Vip { attach: Attach::Responder, ..web() };
    inside.vrrp.virtual_mac = true;
    let mut director = new_holder(inside, true);
    director.run(50);
    director.send(Input::AddressRemoved);
    director.run(45);
    assert_eq!(sent(&mut director), (false, false));
    director.run(6);
    assert_eq!(sent(&mut director), (true, true));
    director.send(Input::AddressRemoved);
    assert_eq!(sent(&mut director), (true, true), "a repeated announcement never waits");
}

#[test]
fn set_without_routes_does_not_wait() {
    assert_eq!(sent(&mut new_holder(web(), false)), (true, true));
}

use super::*;
use crate::kernel_diff::{NodePlan, Want, diff};

const INTERFACES: [&str; 3] = ["outer", "inner", "other"];

fn address(interface: &str, network: &str) -> Address {
    let network: IpNet = network.parse().unwrap();
    let (address, prefix) = (network.addr(), network.prefix_len());
    Address { interface: interface.into(), address, prefix, marked: false }
}

fn addresses() -> BTreeSet<Address> {
    let networks = ["192.0.2.1/24", "10.0.0.1/24", "10.1.0.1/24"];
    INTERFACES.into_iter().zip(networks).map(|(name, network)| address(name, network)).collect()
}

#[test]
fn replies_arrive_on_the_interfaces_of_the_most_specific_route() {
    let routes = [
        ("0.0.0.0/0", "outer"),
        ("10.0.0.1/32", ""),
        ("10.0.0.64/26", "other"),
        ("10.7.0.0/16", "inner other"),
    ];
    let routes = RouteInterfaces::from(routes.map(|(to, names)| {
        (to.parse().unwrap(), names.split_whitespace().map(str::to_owned).collect())
    }));
    let route = |to: &str| VipRoute::new(to.parse().unwrap());
    let holder_routes = vec![
        VipRoute { via: Some([10, 9, 0, 254].into()), ..route("10.8.0.0/16") },
        VipRoute { interface: Some("unnumbered".into()), ..route("10.9.0.0/24") },
    ];
    #[rustfmt::skip]
    let cases = [
        ("in a subnet that has lost its route", "10.0.0.3",     "inner"),
        ("behind a route within that subnet",   "10.0.0.65",    "other"),
        ("behind two gateways",                 "10.7.0.3",     "inner other"),
        ("behind the default gateway",          "198.51.100.3", "outer"),
        ("in a subnet of the holder",           "10.9.0.3",     "unnumbered"),
        ("behind a route of the holder",        "10.8.0.3",     "unnumbered"),
        ("the director itself",                 "10.0.0.1",     ""),
        ("without a route",                     "2001:db8::3",  ""),
    ];
    for (case, server, expected) in cases {
        let replies = NatReplies {
            servers: Arc::new([server.parse().unwrap()].into()),
            holder_routes: holder_routes.clone(),
            ..NatReplies::default()
        };
        let found = replies.interfaces(routes.clone(), &addresses());
        let names: Vec<String> = found.into_iter().map(|(_, name)| name).collect();
        assert_eq!(names.join(" "), expected, "{case}");
    }
}

#[test]
fn mistyped_server_does_not_open_the_clients_interface() {
    let routes = RouteInterfaces::from([("0.0.0.0/0".parse().unwrap(), ["outer".into()].into())]);
    let opened = |servers: &[&str], outer: &[&str]| -> Vec<String> {
        let replies = NatReplies {
            servers: Arc::new(servers.iter().map(|it| it.parse().unwrap()).collect()),
            outer_interfaces: outer.iter().map(|it| (*it).to_owned()).collect(),
            ..NatReplies::default()
        };
        replies.interfaces(routes.clone(), &addresses()).into_iter().map(|(_, it)| it).collect()
    };
    assert_eq!(opened(&["10.0.0.3", "100.0.0.4"], &["outer"]), ["inner"]);
    assert_eq!(opened(&["100.0.0.4"], &["outer"]), ["outer"], "no server is elsewhere");
    assert_eq!(opened(&["10.0.0.3", "100.0.0.4"], &[]), ["inner", "outer"], "with source NAT");
}

#[test]
fn ipv6_needs_global_forwarding_only_without_force_forwarding() {
    let interfaces = Family::ALL.map(|family| (family, "inner".to_owned())).into();
    let names = |has_force_forwarding| -> Vec<String> {
        reply_sysctls(&interfaces, has_force_forwarding).into_iter().map(|it| it.0).collect()
    };
    let ipv4 = "net/ipv4/conf/inner/forwarding";
    assert_eq!(names(true), [ipv4, "net/ipv6/conf/inner/force_forwarding"]);
    assert_eq!(names(false), [ipv4, "net/ipv6/conf/all/forwarding"]);
}

#[derive(Clone, Copy)]
enum Need {
    Nothing,
    Replies,
    All,
}

/// A director whose forwarding sysctls behave as in Linux.
struct Director {
    family: Family,
    sysctls: BTreeMap<Sysctl, i64>,
    owned: Owned,
}

impl Director {
    fn new(family: Family) -> Self {
        let names = INTERFACES.map(|name| family.interface_sysctl(name));
        let sysctls = names.into_iter().chain([family.global_sysctl()]).map(|it| (it, 0)).collect();
        Self { family, sysctls, owned: Owned::default() }
    }

    fn write(&mut self, name: Sysctl, value: i64) {
        if name == self.family.global_sysctl() && (self.family == Family::Ipv4 || value == 0) {
            self.sysctls.values_mut().for_each(|it| *it = value);
        }
        self.sysctls.insert(name, value);
    }

    /// Reads only what the Linux backend would.
    fn observe(&self, plan: &NodePlan, reply_sysctls: &BTreeSet<Sysctl>) -> Observed {
        let read = |name: &Sysctl| Some((name.clone(), *self.sysctls.get(name)?));
        let named = plan.director.sysctls.keys().chain(self.owned.sysctls.keys());
        let mut observed = Observed {
            addresses: addresses(),
            sysctls: named.chain(reply_sysctls).filter_map(read).collect(),
            reply_sysctls: reply_sysctls.clone(),
            ..Observed::default()
        };
        let site = site_sysctls(&observed, || INTERFACES.map(str::to_owned).into());
        observed.sysctls.extend(site.iter().filter_map(read));
        observed
    }

    /// Runs one round, checks that a second has nothing to do, and returns the interfaces that forward.
    fn reconcile(&mut self, need: Need) -> Vec<&'static str> {
        let (mut plan, mut reply_sysctls) = (NodePlan::default(), BTreeSet::new());
        match need {
            Need::Nothing => {}
            Need::Replies => reply_sysctls.extend([self.family.interface_sysctl("inner")]),
            Need::All => {
                plan.director.sysctls.insert(self.family.global_sysctl(), Want::Exactly(1));
            }
        }
        for is_repeat in [false, true] {
            let work = diff(&self.observe(&plan, &reply_sysctls), &plan, &self.owned);
            assert!(!is_repeat || work.ops.is_empty(), "{:?}", work.ops);
            for op in work.ops {
                let Action::Host(HostAction::SetSysctl { name, value }) = op.action else {
                    panic!("{op:?}")
                };
                self.write(name, value);
            }
            self.owned = work.settled;
        }
        let is_global =
            self.family == Family::Ipv6 && self.sysctls[&self.family.global_sysctl()] == 1;
        let forwards = |name: &&str| {
            is_global || self.sysctls.get(&self.family.interface_sysctl(name)) == Some(&1)
        };
        INTERFACES.into_iter().filter(forwards).collect()
    }
}

#[test]
fn every_sequence_of_needs_takes_effect_in_one_round_and_keeps_the_sites_interface() {
    let needs = [Need::Nothing, Need::Replies, Need::All];
    for family in Family::ALL {
        for site in [None, Some("inner"), Some("other")] {
            for sequence in 0..27 {
                let mut director = Director::new(family);
                director.sysctls.extend(site.map(|name| (family.interface_sysctl(name), 1)));
                for step in [sequence / 9, sequence / 3 % 3, sequence % 3, 0] {
                    let is_needed = |name: &str| match needs[step] {
                        Need::Nothing => false,
                        Need::Replies => name == "inner",
                        Need::All => true,
                    };
                    let mut expected = INTERFACES.to_vec();
                    expected.retain(|name| is_needed(name) || site == Some(name));
                    let case = format!("{family:?}, {site:?}, sequence {sequence}");
                    assert_eq!(director.reconcile(needs[step]), expected, "{case}");
                }
                assert_eq!(director.owned, Owned::default());
            }
        }
    }
}

#[test]
fn global_forwarding_that_the_site_turns_on_later_is_left_whole() {
    for family in Family::ALL {
        let mut director = Director::new(family);
        assert_eq!(director.reconcile(Need::Replies), ["inner"]);
        director.write(family.global_sysctl(), 1);
        for need in [Need::Replies, Need::Nothing, Need::All, Need::Nothing] {
            assert_eq!(director.reconcile(need), INTERFACES);
        }
    }
}

#[test]
fn deleted_interface_is_forgotten_and_its_successor_is_no_drift() {
    let (mut director, name) =
        (Director::new(Family::Ipv4), Family::Ipv4.interface_sysctl("inner"));
    let turn_on = HostAction::SetSysctl { name: name.clone(), value: 1 }.into();
    director.reconcile(Need::Replies);
    assert!(!follows_routes(&turn_on, &director.owned));
    director.sysctls.remove(&name);
    director.reconcile(Need::Replies);
    assert!(follows_routes(&turn_on, &director.owned));
    director.sysctls.insert(name, 0);
    assert_eq!(director.reconcile(Need::Replies), ["inner"]);
}

//! Several directors' configurations become one: what they say alike once, what they say otherwise by the first, and said.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::document::changes;
use lvsmesh_core::document::limits;
use lvsmesh_core::model::{
    Document, Failback, Fleet, Garp, Listen, NoQuorum, Peers, VipRoute, Vrrp, text,
};

use super::interpret::{Director, Instance};
use super::source_positions::Places;
use super::translate_virtual_servers;
use crate::import::intermediate_model::{Draft, Entry, Group};
use crate::import::object_names;
use crate::import::report::Report;
use crate::import::statement_results::Outcomes;

pub(super) fn merge(
    directors: &mut [Director],
    places: &Places,
    outcomes: &mut Outcomes,
    report: &mut Report,
) -> Draft {
    name_directors(directors, outcomes, report);
    let several = directors.len() > 1;
    let mut groups: Vec<MergedGroup> = Vec::new();
    let mut entries = Entries::default();
    for (index, director) in directors.iter().enumerate() {
        for instance in &director.instances {
            let holder = Holder {
                index,
                priority: instance.vrrp.priority,
                preempt: instance.preempt,
                name: director.name.clone(),
            };
            gather(instance, holder, &mut groups, places, outcomes);
        }
        for virtual_server in &director.virtuals {
            for entry in translate_virtual_servers::entries(virtual_server, outcomes) {
                entries.add(entry, places, outcomes);
            }
        }
    }
    if several {
        missing(directors, &groups, report);
    }
    let mut fleet = translate_virtual_servers::fleet(directors, places, outcomes);
    fleet.failback = failback(&groups, outcomes);
    let mut groups: Vec<Group> = groups.into_iter().flat_map(MergedGroup::finish).collect();
    if several {
        // As under keepalived, each goes on without the others.
        fleet.no_quorum =
            if directors.len() == 2 { NoQuorum::Auto } else { NoQuorum::VrrpFallback };
        for group in groups.iter_mut().filter(|group| group.vrrp.priority < 2) {
            // The one below is a holder's without a majority.
            group.vrrp.priority = 2;
        }
    }
    Draft { fleet, groups, entries: entries.all }
}

/// What preemption becomes. It matters on directors that have others below them.
fn failback(groups: &[MergedGroup], outcomes: &mut Outcomes) -> Failback {
    let mut all = groups.iter().flat_map(|group| {
        let lowest = group.directors.iter().map(|holder| holder.priority).min();
        let above = group
            .directors
            .iter()
            .filter(move |it| group.directors.len() == 1 || Some(it.priority) > lowest);
        above.map(move |holder| (holder, group))
    });
    let Some((first, group)) = all.next() else { return Failback::Never };
    if let Some((_, other)) = all.find(|(other, _)| other.preempt != first.preempt) {
        outcomes.differs(
            other.instance.origin,
            "instances differ in preemption; `fleet.failback` follows the first",
        );
    }
    if first.preempt.is_some()
        && group.directors.len() > 1
        && group.directors.iter().any(|it| it.name.is_none())
    {
        outcomes.differs(group.instance.origin, "the VIPs return to the director with the lowest id, not the highest priority: name the directors with --node NAME=FILE");
    }
    match first.preempt {
        None => Failback::Never,
        Some(Duration::ZERO) => Failback::Immediate,
        Some(delay) => Failback::Delayed(Duration::from_secs(delay.as_secs().clamp(1, 1000))),
    }
}

/// Gives several directors the names that their `router_id`s make, if those are different. One alone is not told from others by it: there it is
/// any text.
fn name_directors(directors: &mut [Director], outcomes: &mut Outcomes, report: &mut Report) {
    let ids: Vec<Option<String>> = directors
        .iter()
        .map(|director| director.router_id.as_ref().map(|(id, _)| object_names::of(id)))
        .collect();
    for index in 0..directors.len() {
        let Some(id) = ids[index].clone() else { continue };
        let alone = ids.len() == 1;
        let unique = ids.iter().filter(|other| other.as_ref() == Some(&id)).count() == 1;
        let director = &mut directors[index];
        let Some((_, node)) = director.router_id else { continue };
        match &director.name {
            Some(name) => outcomes.changed(node, format!("the director is named `{name}`")),
            None if alone => {
                outcomes.changed(node, "not usable as a director name: use --node NAME=FILE");
            }
            None if unique && text::is_name(&id) => {
                outcomes.changed(node, format!("assuming that the director is `{id}`"));
                director.name = Some(id);
                director.guessed = true;
            }
            None => outcomes
                .changed(node, "not usable as a director name: another file has the same value"),
        }
    }
    if directors.iter().any(|director| director.name.is_none()) && directors.len() > 1 {
        report.remark(
            "the directors have no names, so `vips[].preference` is empty and the one with the lowest id is preferred; \
             name them with --node NAME=FILE",
        );
    }
}

/// A VIP group, merged from the configurations read so far.
struct MergedGroup {
    /// As the first director has it.
    instance: Instance,
    directors: Vec<Holder>,
}

/// A director that has a VIP group.
struct Holder {
    index: usize,
    priority: u8,
    preempt: Option<Duration>,
    name: Option<String>,
}

fn gather(
    instance: &Instance,
    holder: Holder,
    groups: &mut Vec<MergedGroup>,
    places: &Places,
    outcomes: &mut Outcomes,
) {
    // An IPv4 and an IPv6 instance may share a VRID.
    let ipv6 = |of: &Instance| of.addresses.first().is_some_and(|it| it.address.is_ipv6());
    let same = |group: &&mut MergedGroup| {
        let known = &group.instance;
        (known.vrrp.vrid, ipv6(known)) == (instance.vrrp.vrid, ipv6(instance))
            && (known.interface == instance.interface || known.name == instance.name)
            && group.directors.iter().all(|other| other.index != holder.index)
    };
    let Some(group) = groups.iter_mut().find(same) else {
        groups.push(MergedGroup { instance: instance.clone(), directors: vec![holder] });
        return;
    };
    group.directors.push(holder);
    let known = &mut group.instance;
    let first = places.name(known.origin);
    let mut differences = Vec::new();
    let mut note = |what: &str, here: String, there: String| {
        if here != there {
            differences
                .push(format!("{what} is {here} here but {there} at {first}; using the latter"));
        }
    };
    let number = |instance: &Instance| instance.vrrp.version.number().to_string();
    note("the version", number(instance), number(known));
    let interval = |instance: &Instance| text::duration(instance.vrrp.advert_interval);
    note("advert_int", interval(instance), interval(known));
    let peers = |instance: &Instance| instance.vrrp.peers.name().to_owned();
    note("the peer mode (multicast or unicast)", peers(instance), peers(known));
    let garp = |instance: &Instance| {
        let Garp { repeat, refresh, interval } = instance.garp;
        let [refresh, interval] = [refresh, interval].map(text::duration);
        format!("sent {repeat} times, refreshed every {refresh}, at least {interval} apart")
    };
    note("gratuitous ARP", garp(instance), garp(known));
    let routing = |of: &Instance| {
        let own = |name: Option<String>| name.filter(|name| *name != of.interface);
        let routes = of
            .routes
            .iter()
            .map(|it| VipRoute { interface: own(it.interface.clone()), ..it.clone() });
        (routes.collect::<BTreeSet<_>>(), of.rules.clone(), of.vrrp.virtual_mac)
    };
    if routing(instance) != routing(known) {
        outcomes.differs(
            instance.origin,
            format!("routes, rules or use_vmac differ from those at {first}, which are used"),
        );
    }
    if instance.vrrp.auth != known.vrrp.auth {
        differences.push(format!("the authentication differs from that at {first}, which is used"));
    }
    if let (Peers::Unicast(here), Peers::Unicast(there)) =
        (&instance.vrrp.peers, &mut known.vrrp.peers)
    {
        there.extend(here.iter().filter(|peer| !there.contains(peer)).copied().collect::<Vec<_>>());
    }
    for address in &instance.addresses {
        let at = known.addresses.iter().any(|other| other.address == address.address);
        if !at {
            outcomes.changed(
                address.origin,
                format!(
                    "missing from the same vrrp_instance at {first}: added to the merged VIP group"
                ),
            );
            known.addresses.push(address.clone());
        }
    }
    for address in &known.addresses {
        let at = instance.addresses.iter().any(|other| other.address == address.address);
        if !at {
            differences.push(format!(
                "{} is missing here, but listed in the same vrrp_instance at {first}",
                address.address
            ));
        }
    }
    if !differences.is_empty() {
        outcomes.changed(instance.origin, differences.join("; "));
    }
}

impl MergedGroup {
    /// The group on its interface, and one more for each other interface that some of its addresses are on.
    fn finish(mut self) -> Vec<Group> {
        // The highest first; directors of one priority in the order of their files.
        self.directors.sort_by_key(|holder| std::cmp::Reverse(holder.priority));
        let mut vrrp = self.instance.vrrp.clone();
        vrrp.priority =
            self.directors.first().map_or(vrrp.priority, |holder| holder.priority).min(254);
        let preference: Vec<String> =
            self.directors.into_iter().filter_map(|holder| holder.name).collect();
        let Instance { name, interface, addresses, garp, origin, routes, rules, .. } =
            self.instance;
        let prefixes = addresses.iter().filter_map(|it| Some((it.address, it.prefix?))).collect();
        if let Peers::Unicast(listed) = &mut vrrp.peers {
            // Directors stay listed: they may join the fleet with other addresses.
            listed.truncate(*limits::UNICAST_PEERS.end());
        }
        let mut groups: Vec<Group> = Vec::new();
        if addresses.is_empty() {
            let bare = Group::bare(&name, &interface, vrrp.vrid, origin);
            groups.push(Group { vrrp: vrrp.clone(), preference: preference.clone(), ..bare });
        }
        for address in addresses {
            let on = address.interface.unwrap_or_else(|| interface.clone());
            let member = (address.address, address.origin);
            match groups.iter_mut().find(|group| group.interface == on) {
                Some(group) => {
                    group.addresses.push(member);
                    group.excluded.extend(address.excluded.then_some(address.address));
                }
                None => groups.push(Group {
                    name: if on == interface { name.clone() } else { format!("{name}-{on}") },
                    unnumbered: on != interface,
                    vrrp: Vrrp { virtual_mac: vrrp.virtual_mac && on == interface, ..vrrp.clone() },
                    interface: on,
                    prefixes: BTreeMap::clone(&prefixes),
                    routes: Vec::new(),
                    rules: Vec::new(),
                    addresses: vec![member],
                    excluded: address.excluded.then_some(address.address).into_iter().collect(),
                    garp,
                    preference: preference.clone(),
                    origin,
                }),
            }
        }
        if let Some(main) = groups.iter_mut().min_by_key(|group| group.unnumbered) {
            (main.routes, main.rules) = (routes, rules);
        }
        groups
    }
}

/// Says which director lacks which group.
fn missing(directors: &[Director], groups: &[MergedGroup], report: &mut Report) {
    for group in groups {
        if group.directors.len() < directors.len() {
            let name = &group.instance.name;
            let (has, all) = (group.directors.len(), directors.len());
            report.remark(format!(
                "vrrp_instance {name} is defined in only {has} of {all} imported files"
            ));
        }
    }
}

/// The services of all directors, each once.
#[derive(Default)]
struct Entries {
    all: Vec<Entry>,
    /// Where the one is that takes these packets.
    places: BTreeMap<(Option<IpAddr>, bool, Listen), usize>,
}

impl Entries {
    /// Adds a service unless it is there; if it is there otherwise, says how.
    fn add(&mut self, entry: Entry, places: &Places, outcomes: &mut Outcomes) {
        let packets = (entry.address, entry.ipv6, entry.service.listen.clone());
        let at = *self.places.entry(packets).or_insert(self.all.len());
        let Some(known) = self.all.get(at) else {
            self.all.push(entry);
            return;
        };
        let differences = differences(known, &entry);
        if !differences.is_empty() {
            let first = places.name(known.origin);
            let text = differences.join("; ");
            let why =
                format!("the definition at {first} is used instead; this one differs: {text}");
            outcomes.differs(entry.origin, why);
        }
    }
}

fn differences(one: &Entry, other: &Entry) -> Vec<String> {
    let document = |entry: &Entry| Document {
        fleet: Fleet::default(),
        vips: Vec::new(),
        pools: vec![entry.pool.clone()],
        services: vec![entry.service.clone()],
    };
    changes(&document(one), &document(other))
        .into_iter()
        .map(|line| line.split_once(": ").map_or(line.clone(), |(_, what)| what.to_owned()))
        .collect()
}

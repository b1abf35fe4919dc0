//! Makes one change to a running fleet, and compares its plan with what a client receives.

use std::collections::BTreeMap;
use std::net::IpAddr;

use lvsmesh_core::change::preview::{Impact, LiveDirectors, ProjectedState, client_effects};
use lvsmesh_core::command::{Apply, Command};
use lvsmesh_core::kernel_target::preferred_directors_in;
use lvsmesh_core::lease::Profile;
use lvsmesh_core::model::{Document, Failback, SetName};
use lvsmesh_core::state::State;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use super::groups::vip_group;
use super::liveness::POLL_INTERVAL;
use super::sets::{GROUP_COUNT, NamedSets};
use super::{MS, RunConfig, Time, Violation, World, node_index};
use crate::site::Site;

/// Time for which a change is watched. The longest gap is three advert intervals and the skew.
const WATCH_PERIOD: Time = 6_000 * MS;

/// For each address that is served before a change: `Harmless`, `Gap` or `Outage`.
pub(crate) type Impacts = BTreeMap<IpAddr, Impact>;

#[derive(Debug)]
pub(crate) struct Comparison {
    pub(crate) planned: Impacts,
    pub(crate) received: Impacts,
}

/// Starts a fleet with the groups as `prepare` leaves them, and then applies `change`.
pub(crate) fn compare(
    config: RunConfig,
    site: &Site,
    prepare: impl Fn(&mut Document),
    change: impl Fn(&mut Document),
) -> Result<Comparison, Violation> {
    let mut world = World::new(config);
    world.named_sets = Some(NamedSets::default());
    world.segments.vips = (0..GROUP_COUNT).map(vip_group).collect();
    world.start_site(site.clone(), Profile::Default.timing(), None)?;
    let prepared = world.project(|document| {
        // The simulated directors always fail back.
        document.fleet.failback = Failback::Immediate;
        prepare(document);
    });
    world.adopt_document(prepared.next);
    world.run_with(site, [], 2 * WATCH_PERIOD)?;

    let projected = world.project(change);
    let mut planned: Impacts =
        world.answerers().into_keys().map(|it| (it, Impact::Harmless)).collect();
    let effects = client_effects(world.document_state(), &projected, &world.live_directors());
    for effect in effects.iter().filter(|it| it.impact != Impact::Unpredictable) {
        planned.extend(effect.addresses.iter().map(|address| (*address, effect.impact)));
    }
    let received = world.watch_change(projected.next)?;
    Ok(Comparison { planned, received })
}

impl World {
    fn document_state(&self) -> &State {
        self.named_sets.as_ref().expect("the run has named sets").state()
    }

    fn project(&self, change: impl Fn(&mut Document)) -> ProjectedState {
        let mut document = Document::clone(self.document_state().document());
        change(&mut document);
        let apply = Apply {
            document,
            expected_revision: None,
            author: String::new(),
            message: String::new(),
            unix_ms: 0,
        };
        ProjectedState::new(self.document_state(), Some(Command::Apply(apply))).unwrap()
    }

    fn adopt_document(&mut self, state: State) {
        let directors = self.segments.directors;
        self.segments.vips.clone_from(&state.document().vips);
        self.segments.policy = Policy::resolve(state.document().fleet.no_quorum, directors);
        self.liveness_state_mut().site.policy = self.segments.policy;
        let holder = self.observed_service().holder.map(|node| self.machines[node].id);
        let preferred = holder
            .and_then(|id| Some(preferred_directors_in(&state, &SetName::DEFAULT, id).first()?.id));
        self.liveness_state_mut().conditions.preferred = preferred.map(node_index);
        self.named_sets.as_mut().expect("the run has named sets").reconfigure(state);
        for node in 0..directors {
            self.send_directors(node, 0..directors);
            self.configure_named_sets(node);
        }
        self.install_groups_soon();
    }

    fn live_directors(&self) -> LiveDirectors {
        let mut directors = LiveDirectors::default();
        for (group, vip) in self.segments.vips.iter().enumerate() {
            let holders = self.answering_nodes(group).into_iter();
            directors
                .holders
                .extend(holders.map(|node| (vip.failover_set.clone(), self.machines[node].id)));
        }
        directors.interfaces =
            self.machines[..self.segments.directors].iter().map(|it| (it.id, None)).collect();
        directors
    }

    /// Returns each address of the document that a director answers for, with its group and that director.
    fn answerers(&self) -> BTreeMap<IpAddr, (usize, usize)> {
        let mut answerers = BTreeMap::new();
        for (group, vip) in self.segments.vips.iter().enumerate() {
            for address in &vip.addresses {
                answerers
                    .extend(self.answerer(group, *address).map(|node| (*address, (group, node))));
            }
        }
        answerers
    }

    fn answerer(&self, group: usize, address: IpAddr) -> Option<usize> {
        (0..self.segments.directors).find(|node| self.answers_for(*node, group, address))
    }

    /// Applies a change, and asks for each address every millisecond. A move counts as a gap, however quick it is.
    fn watch_change(&mut self, state: State) -> Result<Impacts, Violation> {
        let before = self.answerers();
        let mut received: Impacts = before.keys().map(|it| (*it, Impact::Harmless)).collect();
        self.adopt_document(state);
        for elapsed in (MS..=WATCH_PERIOD).step_by(usize::try_from(MS).unwrap()) {
            self.run_until(self.now + MS)?;
            if elapsed.is_multiple_of(POLL_INTERVAL) {
                self.step_agent_tasks();
            }
            for (address, (group, first_node)) in &before {
                match self.answerer(*group, *address) {
                    None if elapsed == WATCH_PERIOD => {
                        _ = received.insert(*address, Impact::Outage);
                    }
                    node if node != Some(*first_node) => _ = received.insert(*address, Impact::Gap),
                    _ => {}
                }
            }
        }
        Ok(received)
    }
}

//! What a group borrows from the engine during one step.

use super::effect::{Effect, Event, GroupEffect};
use super::input::GroupId;
use super::settings::NodeSettings;
use crate::time::Mono;

pub(super) struct Context<'a> {
    pub(super) now: Mono,
    pub(super) settings: &'a NodeSettings,
    pub(super) id: GroupId,
    pub(super) out: &'a mut Vec<Effect>,
}

impl Context<'_> {
    pub(super) fn emit(&mut self, effect: GroupEffect) {
        self.out.push(Effect::Group(self.id, effect));
    }

    pub(super) fn report(&mut self, event: Event) {
        self.emit(GroupEffect::Report(event));
    }
}

//! Keeps the kernel of a standby from answering for VIPs that are on `lo`, even if `arp_ignore` is reset.
//!
//! A keepalived on this machine must be able to take over. So there is no fence while one is known to run, nor once the
//! holder's adverts stop.

use super::Group;
use crate::model::Attach;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::GroupEffect;

impl Group {
    /// Whether the egress filter is to drop this standby's answers for the VIPs.
    #[must_use]
    pub const fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    fn fence_expiry(&self) -> Option<Mono> {
        self.routers
            .last_member_advert
            .map(|(at, _)| at.after(self.vip.vrrp.advert_interval * 5 / 2))
    }

    pub(super) fn fence_deadline(&self) -> Option<Mono> {
        self.fence_expiry().filter(|_| self.is_fenced)
    }

    pub(super) fn update_fence(&mut self, context: &mut Context<'_>) {
        let is_fenced = self.vip.attach == Attach::Responder
            && self.fence_expiry().is_some_and(|expiry| context.now < expiry)
            && !self.is_claimed()
            && self.local_conflict().is_none()
            && !context.settings.has_local_vrrp_daemon
            && !context.settings.is_stopping;
        if std::mem::replace(&mut self.is_fenced, is_fenced) != is_fenced {
            context.emit(GroupEffect::UpdateFence);
        }
    }
}

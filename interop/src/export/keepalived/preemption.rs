//! Exports `fleet.failback`, and keeps tracking weights effective. In keepalived, a weight moves the VIPs only because
//! a backup preempts.

use lvsmesh_core::model::{Document, Failback, SetName, Vip};

use super::failover_sets::{is_tracked_by, preference};
use super::writer::Writer;

/// keepalived limits the sum of a priority and its weights to this, and to at least 1.
const MAX_PRIORITY: u8 = 254;

impl Writer {
    /// Returns the weights of the tracked items that count for `set`.
    pub(super) fn tracking_weights(&self, document: &Document, set: &SetName) -> Vec<i32> {
        let items = self.agent_file.track.entries().filter(|it| is_tracked_by(it, document, set));
        items.filter_map(|it| it.weight).filter(|weight| *weight != 0).collect()
    }

    pub(super) fn write_preemption(&mut self, document: &Document, set: &SetName) {
        let has_weights = !self.tracking_weights(document, set).is_empty();
        match document.fleet.failback {
            Failback::Never if has_weights => {
                // The other directors' `track.priority` is not known.
                let may_differ = self.agent_file.track.priority_in(set).is_some()
                    || !preference(document, set).is_empty();
                let consequence = if may_differ {
                    "; keepalived will fail back if the priorities differ"
                } else {
                    ""
                };
                self.add_note(format!(
                    "failover set {set}: weights need preemption, so it must be on in every director's file{consequence}"
                ));
            }
            Failback::Never => self.write_line("nopreempt"),
            Failback::Delayed(delay) => {
                // `preempt_delay`: 0 to 1000 (keepalived.conf(5)).
                let seconds = delay.as_secs().clamp(1, 1000);
                self.write_line(format_args!("preempt_delay {seconds}"));
                if has_weights {
                    self.add_note(format!(
                        "failover set {set}: keepalived also waits {seconds} s before a weight moves the VIPs"
                    ));
                }
            }
            Failback::Immediate => {}
        }
    }

    /// Returns the priority of the most preferred director: the one nearest to `vrrp.priority` that leaves room for the
    /// weights. `vip take` and `vip yield` leave that key at the ends of the range.
    pub(super) fn highest_priority(
        &mut self,
        document: &Document,
        vip: &Vip,
        order: &[&str],
    ) -> u8 {
        let set = &vip.failover_set;
        let weights = self.tracking_weights(document, set);
        let magnitude = |weight: &i32| u8::try_from(weight.unsigned_abs()).unwrap_or(u8::MAX);
        let Some(smallest) = weights.iter().map(magnitude).min() else { return vip.vrrp.priority };
        let ranks = u8::try_from(order.len()).unwrap_or(u8::MAX);
        if smallest < ranks {
            self.add_note(format!(
                "failover set {set}: a weight of {smallest} does not outweigh the priorities that follow `preference`"
            ));
        }
        let [gain, loss] = [1, -1].map(|sign| {
            let of_sign = weights.iter().filter(|it| it.signum() == sign);
            of_sign.map(magnitude).fold(0, u8::saturating_add)
        });
        let priority = vip.vrrp.priority.max(loss.saturating_add(ranks).saturating_add(1));
        // If both do not fit, the last director must still be above a failing one.
        let priority = priority.min(MAX_PRIORITY.saturating_sub(gain).max(ranks.saturating_add(2)));
        if priority != vip.vrrp.priority {
            self.add_note(format!(
                "VIP group {}: priorities start at {priority} to leave room for the weights; check that they do in \
                 every director's file",
                vip.name
            ));
        }
        priority
    }
}

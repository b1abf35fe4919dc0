//! Reports what prevents the fleet from running beside keepalived, though not from replacing it.

use crate::import::statement_results::Outcomes;

pub(super) fn report_obstacle(id: usize, cause: &str, outcomes: &mut Outcomes) {
    let note = format!(
        "{cause}. Do not use `vip take`: once `lvs-agent check-config` passes on every director and the document is \
         applied, stop keepalived on the backups and then on the master"
    );
    outcomes.mark_behaviour_change(id, note);
}

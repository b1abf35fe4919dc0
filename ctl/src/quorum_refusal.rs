//! Explains a request that was refused for lack of a quorum: who is missing, what still works, and the ways on.

use lvsmesh_core::verdict::service_health::Level;
use lvsmesh_proto::internal::status::RaftRole;
use lvsmesh_proto::v1::{NodeStatus, StatusResponse, VipStatus};

use crate::error::Failure;
use crate::options::Options;

const MAX_LISTED_GROUPS: usize = 3;

/// Rewrites a refusal from the fleet's status. Returns other failures unchanged, and also a refusal that the status
/// does not explain.
pub(crate) async fn explain(failure: Failure, options: &Options) -> Failure {
    if !failure.lacks_quorum {
        return failure;
    }
    let Ok(client) = options.client() else { return failure };
    let status = client.fetch_status().await;
    match status.ok().and_then(|status| describe(&status)) {
        // Keep what the command added, such as the file with the user's edits.
        Some(new) => Failure { details: [new.details, failure.details].concat(), ..new },
        None => failure,
    }
}

/// Returns `None` unless so many voters are unreachable that the others have no majority.
fn describe(status: &StatusResponse) -> Option<Failure> {
    // A sole voter that awaits its partner's consent depends on that partner as on a voter.
    let is_voter =
        |node: &&NodeStatus| node.raft_role() != Some(RaftRole::Learner) || node.may_declare_down;
    let (present, missing): (Vec<&NodeStatus>, Vec<&NodeStatus>) =
        status.nodes.iter().filter(is_voter).partition(|node| node.reachable);
    if status.quorum || missing.is_empty() || present.len() > missing.len() {
        return None;
    }
    let names: Vec<&str> = missing.iter().map(|node| node.name.as_str()).collect();
    let (names, verb) = (names.join(", "), if missing.len() == 1 { "is" } else { "are" });
    let hint = match (missing.as_slice(), present.as_slice()) {
        ([node], _) if !node.sign_of_life.is_empty() => format!(
            "{names} still {}, so check the network and the firewall. Do not remove it.",
            node.sign_of_life
        ),
        ([node], [survivor]) if node.may_declare_down => node_down_hint(&names, &survivor.name),
        ([_], [survivor]) => pair_hint(&names, &survivor.name),
        // The survivor gave up its vote when it was stopped, and the other node went on alone.
        ([_], []) if status.nodes.len() == 2 => format!(
            "{}\n  Changes that {names} made alone are lost.",
            pair_hint(&names, &status.answered_by)
        ),
        _ => format!(
            "wait for {names}: changes work again as soon as most voters are back.\n  \
             If you cannot wait, make sure that they are powered off. `lvs-agent recover force-new-fleet` then lets\n  \
             one director go on alone. Every other node must join again, and recent changes may be lost:\n  \
             see \"Lost quorum\" in docs/recovery.md."
        ),
    };
    let message =
        format!("{names} {verb} unreachable, so the fleet accepts no changes (no quorum)");
    Some(Failure {
        details: what_still_works(status),
        ..Failure::no_quorum(&message).with_hint(hint)
    })
}

fn node_down_hint(missing: &str, survivor: &str) -> String {
    format!(
        "normally, wait for {missing}: changes work again as soon as it is back.\n  \
         If you cannot wait, make sure that {missing} is powered off, and run this on {survivor}:\n    \
         lvsctl node down {missing}\n  \
         When {missing} returns, it catches up and becomes the standby.\n  \
         Do not do this if `node down` already ran on {missing}, because the pair would fork.\n  \
         If {missing} is gone for good, remove it permanently instead: lvsctl node remove {missing} --force"
    )
}

fn pair_hint(missing: &str, survivor: &str) -> String {
    format!(
        "normally, wait for {missing}: changes work again as soon as it is back.\n  \
         If you cannot wait, make sure that {missing} is powered off, and run this on {survivor}:\n    \
         lvsctl node remove {missing} --force\n  \
         The removal is permanent: {survivor} has no standby until a machine joins as a new node.\n  \
         If {missing} is only cut off, both machines may then hold the VIPs."
    )
}

fn what_still_works(status: &StatusResponse) -> Vec<String> {
    let is_served = |vip: &&VipStatus| match vip.level() {
        Some(level) => matches!(level, Level::Serving | Level::Degraded),
        None => !vip.holder.is_empty() && !vip.silent,
    };
    let (served, unserved): (Vec<&VipStatus>, Vec<&VipStatus>) =
        status.vips.iter().partition(is_served);
    let mut lines = Vec::new();
    if !unserved.is_empty() {
        lines.push(format!("May be down: {}. `lvsctl status` shows why.", list_groups(&unserved)));
    }
    if !served.is_empty() {
        lines.push(format!("Still served: {}.", list_groups(&served)));
    }
    let can_drain = served.iter().any(|vip| vip.routed.is_none() && vip.trial.is_none())
        && !status.services.is_empty();
    let working = match can_drain {
        true => "health checks, `drain` and `override` of real servers",
        false => "tracking, notify scripts",
    };
    lines.push(format!("Still working: {working}, `status`, `events` and `get`."));
    let directors = status.nodes.iter().filter(|node| node.reachable && node.is_director()).count();
    if let Some(vip) = served.iter().find(|vip| !vip.failover_set.is_empty()) {
        lines.push(match directors {
            0 | 1 => "Named failover sets need no quorum.".to_owned(),
            _ => format!(
                "Named failover sets need no quorum, and can be moved: `lvsctl failover --vip {}`.",
                vip.name
            ),
        });
    }
    lines
}

fn list_groups(vips: &[&VipStatus]) -> String {
    let describe_group = |vip: &&VipStatus| match vip.routed.is_some() || vip.holder.is_empty() {
        true => vip.name.clone(),
        false => format!("{} on {}", vip.name, vip.holder),
    };
    let listed: Vec<String> = vips.iter().take(MAX_LISTED_GROUPS).map(describe_group).collect();
    match vips.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{} and {more} more VIP groups", listed.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_proto::v1::ServiceStatus;

    use super::*;

    /// Returns the status of voters `lvs-1`, `lvs-2` and so on, as seen by `lvs-2`, which holds `www`.
    fn status_with_reachable(reachable: &[bool]) -> StatusResponse {
        let node = |(index, reachable): (usize, &bool)| NodeStatus {
            name: format!("lvs-{}", index + 1),
            raft: "voter".into(),
            reachable: *reachable,
            ..NodeStatus::default()
        };
        let vip = VipStatus {
            name: "www".into(),
            holder: "lvs-2".into(),
            verdict: "serving".into(),
            ..VipStatus::default()
        };
        StatusResponse {
            answered_by: "lvs-2".into(),
            nodes: reachable.iter().enumerate().map(node).collect(),
            vips: vec![vip],
            ..StatusResponse::default()
        }
    }

    fn rendered(status: &StatusResponse) -> String {
        describe(status).unwrap().render()
    }

    #[test]
    fn refusal_in_a_pair_is_as_the_guide_shows() {
        let mut status = status_with_reachable(&[false, true]);
        status.nodes[0].may_declare_down = true;
        let text = rendered(&status);
        assert!(include_str!("../../docs/guides/floating-ip.md").contains(&text), "{text}");
    }

    #[test]
    fn forced_removal_is_offered_only_for_the_silent_node_of_a_pair() {
        let three = rendered(&status_with_reachable(&[false, true, false]));
        assert!(three.starts_with("error: lvs-1, lvs-3 are unreachable"), "{three}");
        assert!(three.contains("force-new-fleet") && !three.contains("--force"), "{three}");

        let mut status = status_with_reachable(&[false, true]);
        status.nodes[1].raft = "learner".into();
        let demoted = rendered(&status);
        assert!(
            demoted.contains("--force") && demoted.contains("made alone are lost"),
            "{demoted}"
        );

        status.nodes[0].sign_of_life = "sends VRRP adverts".into();
        let alive = rendered(&status);
        assert!(
            alive.contains("still sends VRRP adverts") && !alive.contains("--force"),
            "{alive}"
        );

        assert_eq!(describe(&status_with_reachable(&[false, true, true])), None, "an election");
    }

    #[test]
    fn refusal_claims_only_what_is_served() {
        let mut status = status_with_reachable(&[false, true]);
        status.services = vec![ServiceStatus::default()];
        assert!(rendered(&status).contains("`drain`"));
        (status.vips[0].holder, status.vips[0].verdict) = (String::new(), "unknown".into());
        let text = rendered(&status);
        assert!(text.contains("May be down: www."), "{text}");
        assert!(!text.contains("Still served") && !text.contains("`drain`"), "{text}");
    }

    #[test]
    fn refusal_offers_to_move_a_named_set_if_another_director_is_reachable() {
        let mut status = status_with_reachable(&[false, true, true, false, false]);
        assert!(!rendered(&status).contains("Named failover sets"));
        status.vips[0].failover_set = "db".into();
        status.nodes[1].roles = vec!["director".into()];
        assert!(rendered(&status).contains("Named failover sets need no quorum."));
        status.nodes[2].roles = vec!["director".into()];
        assert!(rendered(&status).contains("`lvsctl failover --vip www`"));
    }
}

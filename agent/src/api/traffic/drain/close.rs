//! `lvsctl drain --then close`: takes drained real servers out of the IPVS table, which ends their connections.

use lvsmesh_core::command::{Command, Drain, Place};
use lvsmesh_core::kernel_target::{EXPIRE_NODEST_CONN, expires_connections};
use lvsmesh_core::state::State;
use lvsmesh_proto::v1;

use super::audit_description;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;

pub(super) fn check_request(request: &v1::DrainRequest) -> Result<(), CallError> {
    if request.close && request.undo {
        return Err(CallError::invalid_field("close", "conflicts with `undo`"));
    }
    Ok(())
}

/// Whether all of `places` have a closed drain. Draining them again then leaves them closed.
pub(super) fn are_closed(state: &State, places: &[Place]) -> bool {
    let is_closed = |place| state.drains().any(|(it, drain)| it == place && drain.closed);
    !places.is_empty() && places.iter().all(is_closed)
}

/// Closes the drains of `places`. A node may close any drain of its own addresses, as it could by shutting down.
pub(super) async fn close_drains(
    fleet: &FleetHandle,
    context: &CallContext,
    request: &v1::DrainRequest,
    places: Vec<Place>,
    mut response: v1::DrainResponse,
) -> Result<v1::DrainResponse, CallError> {
    let state = fleet.serving.state();
    if let Some(node) = &context.only {
        super::check_own_addresses(&state, node, &places)?;
    }
    let commands = closing_commands(&state, &places);
    if commands.is_empty() {
        return Err(CallError::NotThere {
            what: format!("{} is not drained, so its connections were not closed", request.what),
            hint: "`lvsctl history --acts` shows who has undrained it".to_owned(),
        });
    }
    for command in commands {
        let submit = fleet.submit_drain_or_override(context, audit_description(request), command);
        response.warnings.extend(submit.await?);
    }
    if !expires_connections(state.document()) {
        response.warnings.push(format!(
            "the remaining connections hang instead of ending, because `fleet.ipvs.sysctls` leaves \
             {EXPIRE_NODEST_CONN} at 0"
        ));
    }
    tracing::info!(what = request.what, service = request.service, context.author, "drain closed");
    Ok(response)
}

/// Returns one command for each distinct drain of `places`. A drain keeps its author, and whether a boot ends it.
fn closing_commands(state: &State, places: &[Place]) -> Vec<Command> {
    let mut groups: Vec<(&Drain, Vec<Place>)> = Vec::new();
    for (place, drain) in state.drains().filter(|(place, _)| places.contains(place)) {
        match groups.iter_mut().find(|(other, _)| *other == drain) {
            Some((_, places)) => places.push(place.clone()),
            None => groups.push((drain, vec![place.clone()])),
        }
    }
    let close = |(drain, places): (&Drain, _)| Command::Drain {
        places,
        drain: Some(Drain { closed: true, ..drain.clone() }),
    };
    groups.into_iter().map(close).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::TestFleet;

    #[test]
    fn only_existing_drains_are_closed_and_they_keep_their_author() {
        let mut fleet = TestFleet::new();
        let places = [3, 4, 5].map(|last| Place::all_ports([192, 168, 3, last].into()));
        assert!(closing_commands(&fleet.state, &places).is_empty());
        for (place, for_reboot) in places.iter().zip([false, true]) {
            let (author, message) = (place.to_string(), String::new());
            let drain = Drain { author, unix_ms: 1, message, for_reboot, closed: false };
            fleet.apply_command(Command::Drain { places: vec![place.clone()], drain: Some(drain) });
        }
        assert!(!are_closed(&fleet.state, &places[..2]));
        for command in closing_commands(&fleet.state, &places) {
            fleet.apply_command(command);
        }
        assert!(are_closed(&fleet.state, &places[..2]) && !are_closed(&fleet.state, &places));
        let drains = fleet.state.drains().map(|(_, it)| (it.author.as_str(), it.for_reboot));
        assert_eq!(Vec::from_iter(drains), [("192.168.3.3", false), ("192.168.3.4", true)]);
    }
}

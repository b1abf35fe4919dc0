//! Warns of a VIP group whose interface a director does not have: the document is sound, and that director could never hold.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_core::model::Document;
use lvsmesh_core::state::State;

use crate::fleet::handle::FleetHandle;
use crate::fleet::node_status::Answers;

/// One line for each interface that is new in the document and that directors lack.
pub(super) async fn missing(fleet: &FleetHandle, document: &Document) -> Vec<String> {
    let state = fleet.applied();
    let known: BTreeSet<&str> = interfaces(state.document()).collect();
    if interfaces(document).all(|interface| known.contains(interface)) {
        return Vec::new();
    }
    lacking(&state, &fleet.directors_answers().await, document)
}

/// The document's VIP groups whose interface no director that answers has, each with the reason.
pub(super) async fn unclaimable(
    fleet: &FleetHandle,
    document: &Document,
) -> BTreeMap<String, String> {
    let answers = fleet.directors_answers().await;
    let known: BTreeSet<&String> =
        answers.values().flatten().flat_map(|said| &said.interfaces).collect();
    let lacking =
        document.held().filter(|vip| !known.is_empty() && !known.contains(&vip.interface));
    lacking
        .map(|vip| (vip.name.clone(), format!("no director has an interface `{}`", vip.interface)))
        .collect()
}

fn interfaces(document: &Document) -> impl Iterator<Item = &str> {
    document.held().map(|vip| vip.interface.as_str())
}

fn lacking(state: &State, answers: &Answers, document: &Document) -> Vec<String> {
    let directors = state.members().filter(|member| member.is_director());
    // An agent of an older version does not say what it has.
    let told: Vec<(&str, &[String])> = directors
        .filter_map(|member| {
            let said = answers.get(&member.id)?.as_ref().ok()?;
            (!said.interfaces.is_empty()).then_some((member.name.as_str(), &*said.interfaces))
        })
        .collect();
    let vips = document.vips.iter().enumerate().filter(|(_, vip)| !vip.is_routed());
    vips.filter_map(|(index, vip)| {
        let without = told.iter().filter(|(_, has)| !has.contains(&vip.interface));
        let names: Vec<&str> = without.map(|(name, _)| *name).collect();
        let (verb, interface) = (if names.len() == 1 { "has" } else { "have" }, &vip.interface);
        (!names.is_empty()).then(|| {
            format!(
                "vips[{index}].interface: {} {verb} no interface `{interface}` and cannot serve this group until there is one",
                names.join(", ")
            )
        })
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use lvsmesh_proto::internal::v1::SelfResponse;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, document};

    #[test]
    fn directors_without_the_interface_are_named() {
        let fleet = TestFleet::new();
        let has = |names: &[&str]| {
            let interfaces = names.iter().map(|&name| name.to_owned()).collect();
            Ok(SelfResponse { interfaces, ..SelfResponse::default() })
        };
        let interface = document().vips[0].interface.clone();
        let said = |one, other| {
            lacking(&fleet.state, &Answers::from([(LVS_1, one), (LVS_2, other)]), &document())
        };
        assert_eq!(said(has(&["lo", &interface]), has(&[&interface])), [""; 0]);
        assert_eq!(
            said(has(&[]), Err(crate::fleet::node_status::NodeError::Failed("no answer".into()))),
            [""; 0],
            "nothing is known of them"
        );
        let lines = said(has(&["lo"]), has(&[&interface]));
        let start = format!("vips[0].interface: lvs-1 has no interface `{interface}`");
        assert!(lines.len() == 1 && lines[0].starts_with(&start), "{lines:?}");
    }
}

//! `lvsctl override`: an operator knows better than the document and the checks.

use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::command::{Command, Override, Place, Verdict};
use lvsmesh_core::document::limits::WEIGHT;
use lvsmesh_core::model::text;
use lvsmesh_core::version::Feature;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::v1;
use tonic::{Request, Response};

use super::apply::check_message;
use super::drain::{places, there};
use crate::fleet::call_error::CallError;
use crate::fleet::cluster_version;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;

/// What is to stand for longer belongs into the document.
const LONGEST: Duration = Duration::from_secs(366 * 24 * 3600);

pub(super) async fn set(
    fleet: &FleetHandle,
    request: Request<v1::SetOverrideRequest>,
) -> Result<v1::SetOverrideResponse, CallError> {
    let unverified = request.get_ref().unverified_author.clone();
    let context = CallContext::from_call(&request, &unverified, true);
    let message = request.into_inner();
    let verdict = verdict(&message)?;
    fleet
        .call_steering(
            &context,
            || set_here(fleet, &message, verdict, &context),
            async |channels, address| {
                channels
                    .control_client(address)
                    .set_override(context.request(message.clone()))
                    .await
                    .map(Response::into_inner)
            },
        )
        .await
}

async fn set_here(
    fleet: &FleetHandle,
    request: &v1::SetOverrideRequest,
    verdict: Option<Verdict>,
    context: &CallContext,
) -> Result<v1::SetOverrideResponse, CallError> {
    let state = fleet.serving.state();
    let what = &request.what;
    let places = places(&state, what)?;
    let known = |real: &_| verdict.is_some() || state.overridden(real).is_some();
    let meant = there(&state, &places, known);
    if meant.is_empty() && verdict.is_some() {
        return Err(CallError::UnknownRealServer { what: what.clone() });
    }
    let at = |place: &Place| places.iter().any(|it| it.address == place.address);
    if verdict.is_none() && !state.overrides().any(|(place, _)| at(place)) {
        let local = fleet
            .steer_unchanged(context, act(request, None), Command::Override { places, said: None })
            .await?;
        return Ok(v1::SetOverrideResponse {
            warnings: local.into_iter().collect(),
            ..Default::default()
        });
    }
    let raised =
        fleet.require(context, &cluster_version::command("override", Feature::Overrides)).await?;
    let now = unix_ms();
    let end_ms = (request.lifetime_ms > 0).then(|| now.saturating_add(request.lifetime_ms));
    let said = verdict.map(|verdict| Override {
        verdict,
        author: context.author.clone(),
        unix_ms: now,
        message: request.message.clone(),
        end_ms,
    });
    let act = act(request, verdict);
    let local = fleet.steer(context, act, Command::Override { places, said }).await?;
    tracing::info!(what, ?verdict, author = context.author, "override");
    Ok(v1::SetOverrideResponse {
        real_servers: meant.iter().map(SocketAddr::to_string).collect(),
        end_unix_ms: end_ms.unwrap_or_default(),
        warnings: raised.into_iter().chain(local).collect(),
    })
}

/// What is to count; `None`: what document and checks say.
fn verdict(request: &v1::SetOverrideRequest) -> Result<Option<Verdict>, CallError> {
    check_message(&request.message)?;
    let wrong = |field, reason| Err(CallError::Field { field, reason });
    let longest = LONGEST.as_millis();
    if u128::from(request.lifetime_ms) > longest {
        let (given, longest) =
            (Duration::from_millis(request.lifetime_ms), text::duration(LONGEST));
        return wrong(
            "lifetime_ms",
            format!("{} exceeds the limit of {longest}", text::duration(given)),
        );
    }
    match (request.weight, request.up) {
        (Some(_), Some(_)) => {
            wrong("weight", "specify either a weight or up/down, not both".to_owned())
        }
        (Some(weight), None) if !WEIGHT.contains(&weight.into()) => {
            wrong("weight", format!("{weight} exceeds the limit of {}", WEIGHT.end()))
        }
        (Some(weight), None) => Ok(Some(Verdict::Weight(weight))),
        (None, Some(true)) => Ok(Some(Verdict::Up)),
        (None, Some(false)) => Ok(Some(Verdict::Down)),
        (None, None) => Ok(None),
    }
}

/// The command that does it, for the history.
fn act(request: &v1::SetOverrideRequest, verdict: Option<Verdict>) -> String {
    let mut act = format!("override {}", request.what);
    act += &match verdict {
        Some(Verdict::Weight(weight)) => format!(" --weight {weight}"),
        Some(Verdict::Up) => " --up".to_owned(),
        Some(Verdict::Down) => " --down".to_owned(),
        None => " --clear".to_owned(),
    };
    if verdict.is_some() && request.lifetime_ms > 0 {
        let span = Duration::from_millis(request.lifetime_ms);
        act += &format!(" --for {}", text::duration(span));
    }
    if !request.message.is_empty() {
        act += &format!(": {}", request.message);
    }
    act
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_override_is_refused_by_its_field_and_a_right_one_is_in_the_history() {
        let ask = |weight, up, lifetime_ms| {
            let (what, message) = ("rs-1".to_owned(), "trial".to_owned());
            let request =
                v1::SetOverrideRequest { what, weight, up, lifetime_ms, message, ..<_>::default() };
            verdict(&request)
                .map(|verdict| act(&request, verdict))
                .map_err(|error| error.to_string())
        };
        let year = 366 * 24 * 3_600_000;
        #[rustfmt::skip]
        let cases = [
            (ask(Some(5), None, 7_200_000),     Ok("override rs-1 --weight 5 --for 2h: trial")),
            (ask(None, Some(true), 0),          Ok("override rs-1 --up: trial")),
            (ask(None, Some(false), year),      Ok("override rs-1 --down --for 8784h: trial")),
            (ask(None, None, 0),                Ok("override rs-1 --clear: trial")),
            (ask(None, Some(true), year + 1),   Err("lifetime_ms: 31622400001ms exceeds the limit of 8784h")),
            (ask(Some(1 << 31), None, 0),       Err("weight: 2147483648 exceeds the limit of 2147483647")),
            (ask(Some(1), Some(true), 0),       Err("weight: specify either a weight or up/down, not both")),
        ];
        for (said, expected) in cases {
            assert_eq!(said, expected.map(str::to_owned).map_err(str::to_owned));
        }
    }
}

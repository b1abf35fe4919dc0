//! Applies [the rule for consent](lvsmesh_common::consent) to lvsctl's commands.

use lvsmesh_common::consent::{self, Refusal};
use lvsmesh_core::model::text::printable;

use crate::error::Failure;

/// Maximum number of lines of one kind that a question or an error lists.
const MAX_LISTED: usize = 20;

/// Fails unless a person agrees to `harm`, a sentence that starts in lower case. The `details` explain it.
pub(super) fn require(harm: &str, details: &[String]) -> Result<(), Failure> {
    let details: Vec<String> = details.iter().map(|line| printable(line, &[])).collect();
    let listed: String = details.iter().map(|line| format!("  {line}\n")).collect();
    consent::ask(&format!("warning: {harm}\n{listed}Continue?")).map_err(|refusal| match refusal {
        Refusal::Declined => Failure::failed("nothing was changed"),
        Refusal::CannotAsk => Failure::failed(format!("{harm}; nothing was changed"))
            .with_hint("if that is intended, add --yes")
            .with_details(details),
    })
}

/// Returns the first of `lines`, each after `label`, and the number of the others.
pub(super) fn shortened(label: &str, lines: &[String]) -> Vec<String> {
    let listed = lines.iter().take(MAX_LISTED).map(|it| format!("{label}{}", printable(it, &[])));
    let omitted = lines.len().saturating_sub(MAX_LISTED);
    listed.chain((omitted > 0).then(|| format!("and {omitted} more"))).collect()
}

/// Sends a drain or an override, which the fleet refuses if a service would be left without a server. With consent,
/// sends it again. `send` takes the value of the request's `refuse_outage`.
pub(super) async fn send_guarded<R>(
    has_consent: bool,
    send: impl AsyncFn(bool) -> Result<R, Failure>,
    refused_outages: fn(&R) -> &[String],
) -> Result<R, Failure> {
    let response = send(!has_consent).await?;
    match refused_outages(&response) {
        [] => Ok(response),
        outages => {
            require("this would cause an outage", &shortened("OUTAGE: ", outages))?;
            send(false).await
        }
    }
}

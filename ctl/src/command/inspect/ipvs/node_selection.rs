//! The `--node` and `--all` options of `lvsctl ipvs`, and querying all directors in turn.

use crate::client::Client;
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::output::Outcome;

/// Selects the nodes whose IPVS tables a command uses.
#[derive(Clone, Debug, Default, clap::Args)]
pub(crate) struct NodeSelection {
    /// The node to query. Default: the holder.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true,
        add = Names::Directors
    )]
    pub(super) node: String,

    /// Query all directors.
    #[arg(long, conflicts_with = "node")]
    pub(super) all: bool,
}

/// Returns the warning that `node` lacks the traffic of `other_sets`, unless the user `requested` that node by name.
pub(super) fn other_sets_warning(
    requested: &str,
    node: &str,
    other_sets: &[String],
) -> Vec<String> {
    if !requested.is_empty() || other_sets.is_empty() {
        return Vec::new();
    }
    let noun = if other_sets.len() == 1 { "set" } else { "sets" };
    vec![format!(
        "this shows only {node}, which does not hold the failover {noun} {}; \
         `lvsctl vip status` shows the other holders",
        other_sets.join(", ")
    )]
}

/// Directors that did not respond, as `NAME: REASON` lines.
#[derive(Debug, Default)]
pub(super) struct UnreachableDirectors(Vec<String>);

impl UnreachableDirectors {
    /// Builds the command's output: `text` for standard output, and the unreachable directors and `notes` for standard
    /// error. The exit code is a failure if any director was unreachable.
    pub(super) fn into_output(self, text: String, notes: &[String]) -> Outcome {
        let outcome = Outcome::success(text);
        if !self.0.is_empty() {
            let failure =
                Failure::failed("some directors are unreachable; the output is incomplete")
                    .with_details([&self.0[..], notes].concat());
            return outcome.with_failure(&failure);
        }
        let stderr = notes.iter().map(|note| format!("note: {note}\n")).collect();
        Outcome { stderr, ..outcome }
    }
}

/// Runs `query` for each director, in name order.
///
/// # Errors
///
/// Fails if the status is unavailable, the fleet has no director, or no director responds.
pub(super) async fn query_all_directors<A>(
    client: &Client,
    query: impl AsyncFn(String) -> Result<A, Failure>,
) -> Result<(Vec<A>, UnreachableDirectors), Failure> {
    let status = client.fetch_status().await?;
    let directors =
        status.nodes.into_iter().filter(|node| node.is_director()).map(|node| node.name);
    let mut names: Vec<String> = directors.collect();
    names.sort_unstable();
    let (mut responses, mut unreachable) = (Vec::new(), Vec::new());
    for name in names {
        match query(name.clone()).await {
            Ok(response) => responses.push(response),
            Err(failure) => unreachable.push(format!("{name}: {}", failure.message)),
        }
    }
    if responses.is_empty() {
        return Err(Failure::failed("no director is reachable").with_details(unreachable));
    }
    Ok((responses, UnreachableDirectors(unreachable)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_node_warns_about_the_sets_that_it_does_not_hold() {
        let sets = ["db".to_owned()];
        assert!(other_sets_warning("", "lvs-1", &sets)[0].contains("failover set db"));
        assert!(other_sets_warning("lvs-1", "lvs-1", &sets).is_empty());
        assert!(other_sets_warning("", "lvs-1", &[]).is_empty());
    }
}

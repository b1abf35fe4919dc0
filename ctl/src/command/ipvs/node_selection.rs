//! Whose IPVS: one node's, or that of all directors, asked one after another.

use lvsmesh_proto::v1;

use crate::client::{Client, Repeat};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::output::Done;

/// Whose IPVS.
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

/// Directors that did not answer, each with the reason.
#[derive(Debug, Default)]
pub(super) struct UnreachableDirectors(Vec<String>);

impl UnreachableDirectors {
    /// What was heard, as the command's end; what was not, and other `remarks`, as its complaint.
    pub(super) fn beside(self, text: String, remarks: &[String]) -> Done {
        let done = Done::printed(text);
        if !self.0.is_empty() {
            let failure = Failure {
                details: [&self.0[..], remarks].concat(),
                ..Failure::new(
                    Exit::Failed,
                    "some directors are unreachable; the output is incomplete",
                )
            };
            return Done { complaint: failure.render(), exit: failure.exit, ..done };
        }
        let complaint = remarks.iter().map(|remark| format!("note: {remark}\n")).collect();
        Done { complaint, ..done }
    }
}

/// Asks every director of the fleet, in the order of their names.
///
/// # Errors
///
/// If the fleet is not known, has no director, or none of them answers.
pub(super) async fn each<A>(
    client: &Client,
    ask: impl AsyncFn(String) -> Result<A, Failure>,
) -> Result<(Vec<A>, UnreachableDirectors), Failure> {
    let status = client
        .call(Repeat::Freely, v1::StatusRequest::default(), async |control, request| {
            control.status(request).await
        })
        .await?;
    let directors = status
        .nodes
        .into_iter()
        .filter(|node| node.roles.iter().any(|role| role == "director"))
        .map(|node| node.name);
    let mut names: Vec<String> = directors.collect();
    names.sort_unstable();
    let (mut answers, mut unheard) = (Vec::new(), Vec::new());
    for name in names {
        match ask(name.clone()).await {
            Ok(answer) => answers.push(answer),
            Err(failure) => unheard.push(format!("{name}: {}", failure.message)),
        }
    }
    if answers.is_empty() {
        return Err(Failure {
            details: unheard,
            ..Failure::new(Exit::Failed, "no director is reachable")
        });
    }
    Ok((answers, UnreachableDirectors(unheard)))
}

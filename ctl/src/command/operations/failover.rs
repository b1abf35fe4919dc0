//! `lvsctl failover`.

use clap::builder::NonEmptyStringValueParser;
use lvsmesh_core::model::SetName;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::connection_loss;
use crate::client::{Client, Retry};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Outcome, format_output};

/// Move the VIPs to another director.
///
/// All VIP groups of one failover set move together. A named set moves even without a quorum.
#[derive(Debug, clap::Args)]
pub(crate) struct Failover {
    /// The target director. Default: the best eligible one.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true,
        add = Names::Directors
    )]
    to: String,

    /// Move the failover set of this VIP group. Default: the groups that have no `failover_set`.
    #[arg(long, value_name = "GROUP", value_parser = NonEmptyStringValueParser::new(), add = Names::Vips)]
    vip: Option<String>,

    /// Accept the target although no other member answers on its interface. Use it if the clients are on its side of a
    /// split segment.
    #[arg(long, requires = "to")]
    force: bool,
}

impl Failover {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let client = options.client()?;
        let request = v1::FailoverRequest {
            to: self.to,
            force: self.force,
            vip: self.vip.clone().unwrap_or_default(),
            ..Default::default()
        };
        let result = client.call_mutating(Retry::Never, request, ControlClient::failover).await;
        if result.as_ref().is_err_and(|failure| failure.exit_code == Exit::Failed)
            && let Some(group) = &self.vip
        {
            refuse_routed_group(&client, group).await?;
        }
        let response = result?;
        let v1::FailoverResponse { from, to, failover_set, .. } = &response;
        let moved = (!from.is_empty() && from != to).then(|| SetName::new(failover_set));
        let warnings = connection_loss::warnings(
            &client,
            &moved.into_iter().collect(),
            from,
            &[to],
            response.connections_copied,
        )
        .await;
        let text = format_output(options.format(), &response, || render_result(&response))?;
        Ok(Outcome::success(text).with_warnings(&warnings))
    }
}

/// Fails with a usage error if `group` is routed. The agent's refusal does not tell that from a group on trial.
async fn refuse_routed_group(client: &Client, group: &str) -> Result<(), Failure> {
    let Ok(status) = client.fetch_status().await else { return Ok(()) };
    if status.vips.iter().any(|vip| vip.name == group && vip.routed.is_some()) {
        return Err(Failure::usage(format!("VIP group {group} is routed and has no holder"))
            .with_hint("`lvsctl drain --director` moves traffic off a director"));
    }
    Ok(())
}

fn render_result(response: &v1::FailoverResponse) -> String {
    let v1::FailoverResponse { from, to, failover_set, only_leadership, unmoved_vips, .. } =
        response;
    let describe_move = |set: &str| match from.as_str() {
        "" => format!("{set} moved to `{to}`"),
        _ if from == to => format!("`{to}` already holds {set}"),
        _ => format!("{set} moved from `{from}` to `{to}`"),
    };
    if !failover_set.is_empty() {
        return format!("{}\n", describe_move(&format!("failover set {failover_set}")));
    }
    let epoch = response.epoch;
    match (unmoved_vips.first(), *only_leadership) {
        (None, false) => format!("{} (epoch {epoch})\n", describe_move("the VIPs")),
        (None, true) => format!(
            "`{to}` is the Raft leader; routed VIP groups do not move, see `lvsctl drain --director`\n"
        ),
        (Some(group), false) => format!(
            "{} (epoch {epoch})\nnamed sets did not move; select one with `lvsctl failover --vip {group}`\n",
            describe_move("the default failover set")
        ),
        (Some(group), true) => format!(
            "`{to}` is the Raft leader, but no VIP moved: the default failover set has no VIP group\n\
             select a named set with `lvsctl failover --vip {group}`\n"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failover_output_names_old_and_new_holder() {
        let render = |from: &str| {
            render_result(&v1::FailoverResponse {
                from: from.into(),
                to: "lvs-2".into(),
                epoch: 4,
                ..Default::default()
            })
        };
        assert_eq!(render("lvs-1"), "the VIPs moved from `lvs-1` to `lvs-2` (epoch 4)\n");
        assert_eq!(render(""), "the VIPs moved to `lvs-2` (epoch 4)\n");
        assert_eq!(render("lvs-2"), "`lvs-2` already holds the VIPs (epoch 4)\n");
    }

    #[test]
    fn failover_output_names_the_set_that_moved() {
        let moved =
            v1::FailoverResponse { from: "lvs-1".into(), to: "lvs-2".into(), ..Default::default() };
        let named = v1::FailoverResponse { failover_set: "db".into(), ..moved.clone() };
        assert_eq!(render_result(&named), "failover set db moved from `lvs-1` to `lvs-2`\n");
        let default = v1::FailoverResponse { unmoved_vips: vec!["mysql".into()], ..moved };
        assert!(render_result(&default).starts_with("the default failover set moved"));
        let empty = render_result(&v1::FailoverResponse { only_leadership: true, ..default });
        assert!(empty.contains("no VIP moved") && empty.contains("--vip mysql"), "{empty}");
    }
}

//! `lvsctl failover`.

use lvsmesh_proto::v1;

use crate::client::RetryPolicy;
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, format_output};

/// Move the VIPs to another director.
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
}

impl Failover {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let request = v1::FailoverRequest { to: self.to };
        let response = options
            .client()?
            .call(RetryPolicy::IfNotExecuted, request, async |control, request| {
                control.failover(request).await
            })
            .await?;
        format_output(options.format(), &response, || render_result(&response))
            .map(Outcome::success)
    }
}

fn render_result(response: &v1::FailoverResponse) -> String {
    let v1::FailoverResponse { from, to, epoch, only_leadership } = response;
    if *only_leadership {
        return format!(
            "`{to}` is the Raft leader; routed VIP groups do not move, see `lvsctl drain --director`\n"
        );
    }
    if from == to {
        return format!("`{to}` already holds the VIPs (epoch {epoch})\n");
    }
    let from = if from.is_empty() { String::new() } else { format!(" from `{from}`") };
    format!("the VIPs moved{from} to `{to}` (epoch {epoch})\n")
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
                only_leadership: false,
            })
        };
        assert_eq!(render("lvs-1"), "the VIPs moved from `lvs-1` to `lvs-2` (epoch 4)\n");
        assert_eq!(render(""), "the VIPs moved to `lvs-2` (epoch 4)\n");
        assert_eq!(render("lvs-2"), "`lvs-2` already holds the VIPs (epoch 4)\n");
    }
}

//! `lvsctl failover`.

use lvsmesh_proto::v1;

use crate::client::Repeat;
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Done, present};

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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let request = v1::FailoverRequest { to: self.to };
        let answer = options
            .client()?
            .call(Repeat::IfUndone, request, async |control, request| {
                control.failover(request).await
            })
            .await?;
        present(options.format(), &answer, || table(&answer)).map(Done::printed)
    }
}

fn table(answer: &v1::FailoverResponse) -> String {
    let v1::FailoverResponse { from, to, epoch, only_leadership } = answer;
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
    fn a_move_says_from_where_to_where() {
        let moved = |from: &str| {
            table(&v1::FailoverResponse {
                from: from.into(),
                to: "lvs-2".into(),
                epoch: 4,
                only_leadership: false,
            })
        };
        assert_eq!(moved("lvs-1"), "the VIPs moved from `lvs-1` to `lvs-2` (epoch 4)\n");
        assert_eq!(moved(""), "the VIPs moved to `lvs-2` (epoch 4)\n");
        assert_eq!(moved("lvs-2"), "`lvs-2` already holds the VIPs (epoch 4)\n");
    }
}

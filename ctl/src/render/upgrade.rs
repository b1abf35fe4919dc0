//! Output of `lvsctl upgrade status`.

use lvsmesh_core::version::{OLDEST, OLDEST_RELEASE};
use lvsmesh_proto::v1::{GetUpgradeResponse, NodeVersion};
use serde::Serialize;

use super::Align::{Left, Right};
use super::{format_columns, or_dash};

pub(crate) fn render_upgrade_status(status: &GetUpgradeResponse) -> String {
    let GetUpgradeResponse { cluster_version, latest, nodes, pending, .. } = status;
    let row = |node: &NodeVersion| {
        let state = match node.error.as_str() {
            "" if node.level < *latest => "needs upgrade".to_owned(),
            "" => "up to date".to_owned(),
            error => format!("unreachable: {error}"),
        };
        let level = if node.level == 0 { "-".to_owned() } else { node.level.to_string() };
        [node.name.clone(), or_dash(&node.version), or_dash(&node.commit), level, state]
    };
    let headings =
        [("NODE", Left), ("VERSION", Left), ("COMMIT", Left), ("LEVEL", Right), ("STATE", Left)];
    let rows = format_columns(headings, &nodes.iter().map(row).collect::<Vec<_>>());
    if cluster_version >= latest {
        return format!("cluster version {cluster_version}, finalized\n\n{rows}");
    }
    let pending = match pending.as_slice() {
        [] => String::new(),
        lines => format!("available after finalizing to {latest}:\n  {}\n\n", lines.join("\n  ")),
    };
    let automatic_raise = if *cluster_version < OLDEST {
        format!(
            "\nthe first upgraded leader raises it to {OLDEST}, which ends downgrades below {OLDEST_RELEASE}"
        )
    } else {
        String::new()
    };
    let next = match blocking_nodes(status).as_slice() {
        [] => "run `lvsctl upgrade finalize`; nodes cannot be downgraded afterwards".to_owned(),
        nodes => {
            format!("upgrade or start {}, then run `lvsctl upgrade finalize`", nodes.join(", "))
        }
    };
    format!(
        "cluster version {cluster_version}, not finalized: nodes can be downgraded to a release of feature level \
         {cluster_version}{automatic_raise}\n\n{rows}\n\
         {pending}next: {next}\n"
    )
}

/// Names of the nodes that keep the upgrade from being finalized.
fn blocking_nodes(status: &GetUpgradeResponse) -> Vec<String> {
    let outdated = status.nodes.iter().filter(|node| node.level < status.latest);
    outdated.filter(|_| status.cluster_version < status.latest).map(|it| it.name.clone()).collect()
}

#[derive(Debug, Serialize)]
pub(crate) struct Json<'a> {
    #[serde(flatten)]
    status: &'a GetUpgradeResponse,
    finalized: bool,
    blocked_by: Vec<String>,
}

pub(crate) fn json(status: &GetUpgradeResponse) -> Json<'_> {
    Json {
        status,
        finalized: status.cluster_version >= status.latest,
        blocked_by: blocking_nodes(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_upgrade_status_shows_next_step() {
        let node = |name: &str, version: &str, commit: &str, level, error: &str| NodeVersion {
            name: name.into(),
            version: version.into(),
            commit: commit.into(),
            level,
            error: error.into(),
        };
        let status = GetUpgradeResponse {
            cluster_version: 3,
            latest: 4,
            nodes: vec![
                node("lvs-1", "0.2.0", "1a2b3c4", 4, ""),
                node("lvs-2", "0.1.0", "", 3, ""),
                node("rs-1", "", "", 0, "connection refused"),
            ],
            pending: vec!["fleet.notifications.webhooks[].url_file".into()],
            warnings: Vec::new(),
        };
        let expected = "\
cluster version 3, not finalized: nodes can be downgraded to a release of feature level 3
the first upgraded leader raises it to 11, which ends downgrades below 0.10.0

NODE   VERSION  COMMIT   LEVEL  STATE
lvs-1  0.2.0    1a2b3c4      4  up to date
lvs-2  0.1.0    -            3  needs upgrade
rs-1   -        -            -  unreachable: connection refused

available after finalizing to 4:
  fleet.notifications.webhooks[].url_file

next: upgrade or start lvs-2, rs-1, then run `lvsctl upgrade finalize`
";
        assert_eq!(render_upgrade_status(&status), expected);
    }
}

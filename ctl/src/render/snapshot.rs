//! The summary of a snapshot, for `lvsctl snapshot`.

use lvsmesh_core::model::{Member, Role};
use lvsmesh_proto::backup::Backup;
use serde::Serialize;

use super::Align::{Left, Right};
use super::{format_columns, time};

fn member_roles(member: &Member) -> String {
    let role_name = |role: &Role| match role {
        Role::Director => "director",
        Role::RealServer => "realserver",
    };
    member.roles.iter().map(role_name).collect::<Vec<_>>().join(", ")
}

fn raft_role(backup: &Backup, id: u64) -> &'static str {
    let header = &backup.header;
    match (header.voters.contains(&id), header.learners.contains(&id)) {
        (true, _) => "voter",
        (false, true) => "learner",
        (false, false) => "-",
    }
}

pub(crate) fn render_summary(name: &str, backup: &Backup) -> String {
    let Backup { header, state } = backup;
    let document = state.declared_document();
    let oldest = state.history().summaries().next().map_or(0, |oldest| oldest.revision);
    let revision = match state.revision() {
        0 => "none (no configuration had been applied)".to_owned(),
        revision if oldest == revision => revision.to_string(),
        revision => format!("{revision} (contains {oldest} to {revision})"),
    };
    let stale = if header.stale {
        "\nquorum    not confirmed; the fleet may have had a newer revision"
    } else {
        ""
    };
    let row = |node: NodeJson<'_>| {
        [node.name.to_owned(), node.id.to_string(), node.roles, node.raft.to_owned(), node.address]
    };
    let rows: Vec<[String; 5]> = nodes(backup).map(row).collect();
    let headings =
        [("NODE", Left), ("ID", Right), ("ROLES", Left), ("RAFT", Left), ("ADDRESS", Left)];
    format!(
        "snapshot  {name}, intact\nfleet     {}\nepoch     {}\nrevision  {revision}\nentry     {} (term {})\ntaken     {} by {} ({}){stale}\ncontains  {} VIP groups, {} pools, {} services\n\n{}",
        state.fleet(),
        header.epoch,
        header.index,
        header.term,
        time(header.taken_unix_ms),
        header.taken_by,
        header.version,
        document.vips.len(),
        document.pools.len(),
        document.services.len(),
        format_columns(headings, &rows),
    )
}

#[derive(Debug, Serialize)]
pub(crate) struct Json<'a> {
    file: &'a str,
    fleet: &'a str,
    epoch: u64,
    revision: u64,
    index: u64,
    term: u64,
    /// Time at which the snapshot was taken.
    taken: String,
    taken_by: &'a str,
    version: &'a str,
    stale: bool,
    services: Vec<&'a str>,
    nodes: Vec<NodeJson<'a>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct NodeJson<'a> {
    name: &'a str,
    id: u64,
    roles: String,
    raft: &'a str,
    address: String,
}

fn nodes(backup: &Backup) -> impl Iterator<Item = NodeJson<'_>> {
    backup.state.members().map(move |member| NodeJson {
        name: &member.name,
        id: member.id.0,
        roles: member_roles(member),
        raft: raft_role(backup, member.id.0),
        address: member.grpc.to_string(),
    })
}

pub(crate) fn json<'a>(file: &'a str, backup: &'a Backup) -> Json<'a> {
    let Backup { header, state } = backup;
    let services = &state.declared_document().services;
    Json {
        file,
        fleet: state.fleet(),
        epoch: header.epoch,
        revision: state.revision(),
        index: header.index,
        term: header.term,
        taken: time(header.taken_unix_ms),
        taken_by: &header.taken_by,
        version: &header.version,
        stale: header.stale,
        services: services.iter().map(|service| service.name.as_str()).collect(),
        nodes: nodes(backup).collect(),
    }
}

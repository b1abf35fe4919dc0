//! Output of `lvsctl ca`: node certificates, CAs and rotation progress.

use std::collections::BTreeMap;

use lvsmesh_proto::internal::status::{CertificateSource, RotationPhase};
use lvsmesh_proto::v1::{
    Authority, Awaited, ListCertificatesResponse, NodeCertificate, RotateAuthorityResponse,
    Rotation,
};

use super::Align::Left;
use super::{format_columns, or_dash, time};

/// Number of characters of a CA ID that are shown.
const SHORT_ID_LEN: usize = 8;

fn short_id(id: &str) -> &str {
    id.get(..SHORT_ID_LEN).unwrap_or(id)
}

/// Renders `lvsctl ca status`: the issuer, any rotation in progress, the CAs and the node certificates.
pub(crate) fn status_report(response: &ListCertificatesResponse) -> String {
    let issuer_line = match response.source() {
        Some(CertificateSource::BuiltInCa) => {
            "certificates are issued and renewed by the built-in CA\n"
        }
        Some(CertificateSource::Files) => {
            "certificates come from the files in agent.toml (external CA)\n"
        }
        Some(CertificateSource::Disabled) | None => {
            return "TLS is disabled: the agents run with --insecure\n".to_owned();
        }
    };
    let mut text = issuer_line.to_owned();
    if let Some(rotation) = &response.rotation {
        text.push_str(&render_rotation_progress(rotation));
    }
    format!("{text}\n{}\n{}", ca_table(&response.nodes), node_certificate_table(&response.nodes))
}

fn render_rotation_progress(rotation: &Rotation) -> String {
    let (from, to) = (short_id(&rotation.from), short_id(&rotation.to));
    let step = match rotation.phase() {
        Some(RotationPhase::Trust) => {
            format!("step 1 of 2, adding {to} to the trusted CAs of every node")
        }
        Some(RotationPhase::Sign) | None => {
            format!("step 2 of 2, reissuing all certificates from {to}")
        }
    };
    let (since, author) = (time(rotation.begun_unix_ms), &rotation.author);
    let mut lines = format!("CA {to} is replacing {from}, started {since} by {author}: {step}\n");
    for Awaited { node, reason } in &rotation.waits_for {
        lines.push_str(&format!("  waiting for {node}: {reason}\n"));
    }
    for node in &rotation.without {
        lines.push_str(&format!("  skipping {node}\n"));
    }
    lines
}

/// Returns ` for NODE: REASON; …` for the nodes that the rotation waits for, or an empty string.
pub(crate) fn pending_nodes_suffix(rotation: &Rotation) -> String {
    let pending =
        rotation.waits_for.iter().map(|awaited| format!("{}: {}", awaited.node, awaited.reason));
    let pending: Vec<_> = pending.collect();
    if pending.is_empty() { String::new() } else { format!(" for {}", pending.join("; ")) }
}

fn ca_table(nodes: &[NodeCertificate]) -> String {
    let mut by_id = BTreeMap::<&str, (&Authority, Vec<&str>)>::new();
    for node in nodes {
        for authority in &node.trusts {
            by_id.entry(&authority.id).or_insert((authority, Vec::new())).1.push(&node.node);
        }
    }
    let responding_count = nodes.iter().filter(|node| node.silent.is_empty()).count();
    let rows = by_id.values().map(|(authority, trusted_by)| {
        let is_trusted_by_all = trusted_by.len() == responding_count;
        let keys = nodes.iter().filter(|node| node.keys.contains(&authority.id));
        let keys: Vec<_> = keys.map(|node| node.node.as_str()).collect();
        let trusted_by = if is_trusted_by_all {
            "all reachable nodes".to_owned()
        } else {
            trusted_by.join(", ")
        };
        let (id, expires) = (short_id(&authority.id).to_owned(), time(authority.end_unix_ms));
        [id, authority.name.clone(), expires, trusted_by, or_dash(&keys.join(", "))]
    });
    let headings =
        [("CA", Left), ("NAME", Left), ("EXPIRES", Left), ("TRUSTED BY", Left), ("KEY ON", Left)];
    format_columns(headings, &rows.collect::<Vec<_>>())
}

fn node_certificate_table(nodes: &[NodeCertificate]) -> String {
    let rows = nodes.iter().map(|node| match node.silent.as_str() {
        "" => [node.node.clone(), or_dash(short_id(&node.authority)), time(node.end_unix_ms)],
        reason => [node.node.clone(), "-".to_owned(), format!("unknown: {reason}")],
    });
    let headings = [("NODE", Left), ("ISSUER", Left), ("EXPIRES", Left)];
    format_columns(headings, &rows.collect::<Vec<_>>())
}

/// Renders the result of `lvsctl ca rotate`. `is_complete` is set if the command waited until the rotation ended.
pub(crate) fn render_rotation_result(
    response: &RotateAuthorityResponse,
    is_complete: bool,
) -> String {
    let to = short_id(&response.to);
    if is_complete {
        let tokens = match response.tokens {
            0 => String::new(),
            1 => "1 join token was invalidated with the old CA: create another with `lvsctl token create`\n"
                .to_owned(),
            count => format!(
                "{count} join tokens were invalidated with the old CA: create others with `lvsctl token create`\n"
            ),
        };
        return format!(
            "CA {to} now issues the fleet's certificates, and no other CA is trusted\n{tokens}"
        );
    }
    let verb = if response.under_way { "is already replacing" } else { "is replacing" };
    let tokens = match response.tokens {
        0 => String::new(),
        1 => "1 join token becomes invalid when the new CA starts issuing certificates: after that, create another with `lvsctl token create`\n"
            .to_owned(),
        count => format!(
            "{count} join tokens become invalid when the new CA starts issuing certificates: after that, create others with `lvsctl token create`\n"
        ),
    };
    format!("CA {to} {verb} the old one; `lvsctl ca status` shows the progress\n{tokens}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_status_lists_pending_nodes() {
        let authority = |id: &str| Authority {
            id: format!("{id}aaaaaaaaaaaa"),
            name: "CN=lvsmesh fleet web".into(),
            end_unix_ms: 1_767_225_599_000,
        };
        let (old, new) = (authority("old"), authority("new"));
        let node = |name: &str| NodeCertificate {
            node: name.into(),
            authority: old.id.clone(),
            end_unix_ms: 1_767_225_599_000,
            trusts: vec![old.clone(), new.clone()],
            ..NodeCertificate::default()
        };
        let unreachable = NodeCertificate {
            node: "web-2".into(),
            silent: "no answer".into(),
            ..NodeCertificate::default()
        };
        let response = ListCertificatesResponse {
            made_by: "fleet".into(),
            nodes: vec![
                NodeCertificate { keys: vec![old.id.clone(), new.id.clone()], ..node("lvs-1") },
                NodeCertificate { trusts: vec![old.clone()], ..node("web-1") },
                unreachable,
            ],
            rotation: Some(Rotation {
                from: old.id.clone(),
                to: new.id.clone(),
                step: "trust".into(),
                waits_for: vec![Awaited {
                    node: "web-2".into(),
                    reason: "it is unreachable".into(),
                }],
                without: vec![],
                author: "local/lvs-1".into(),
                begun_unix_ms: 1_767_225_599_000,
            }),
        };
        insta::assert_snapshot!(status_report(&response), @r"
        certificates are issued and renewed by the built-in CA
        CA newaaaaa is replacing oldaaaaa, started 2025-12-31T23:59:59Z by local/lvs-1: step 1 of 2, adding newaaaaa to the trusted CAs of every node
          waiting for web-2: it is unreachable

        CA        NAME                  EXPIRES               TRUSTED BY           KEY ON
        newaaaaa  CN=lvsmesh fleet web  2025-12-31T23:59:59Z  lvs-1                lvs-1
        oldaaaaa  CN=lvsmesh fleet web  2025-12-31T23:59:59Z  all reachable nodes  lvs-1

        NODE   ISSUER    EXPIRES
        lvs-1  oldaaaaa  2025-12-31T23:59:59Z
        web-1  oldaaaaa  2025-12-31T23:59:59Z
        web-2  -         unknown: no answer
        ");
    }
}

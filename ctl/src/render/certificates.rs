//! Certificates, and the authorities behind them.

use std::collections::BTreeMap;

use lvsmesh_proto::v1::{
    Authority, Awaited, ListCertificatesResponse, NodeCertificate, RotateAuthorityResponse,
    Rotation,
};

use super::Align::Left;
use super::{columns, dash, time};

/// So much of an id tells authorities apart.
const SHORT: usize = 8;

fn short(id: &str) -> &str {
    id.get(..SHORT).unwrap_or(id)
}

/// Who makes the certificates, the authorities, the nodes, and what is under way.
pub(crate) fn page(answer: &ListCertificatesResponse) -> String {
    let made_by = match answer.made_by.as_str() {
        "fleet" => "certificates are issued and renewed by the built-in CA\n",
        "files" => "certificates come from the files in agent.toml (external CA)\n",
        _ => return "TLS is disabled: the agents run with --insecure\n".to_owned(),
    };
    let mut page = made_by.to_owned();
    if let Some(rotation) = &answer.rotation {
        page.push_str(&progress(rotation));
    }
    format!("{page}\n{}\n{}", authorities(&answer.nodes), nodes(&answer.nodes))
}

fn progress(rotation: &Rotation) -> String {
    let (from, to) = (short(&rotation.from), short(&rotation.to));
    let step = match rotation.step.as_str() {
        "trust" => format!("step 1 of 2, adding {to} to the trusted CAs of every node"),
        _ => format!("step 2 of 2, reissuing all certificates from {to}"),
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

/// ` for web-1: it does not answer; …`, or nothing.
pub(crate) fn waits_for(rotation: &Rotation) -> String {
    let each =
        rotation.waits_for.iter().map(|awaited| format!("{}: {}", awaited.node, awaited.reason));
    let each: Vec<_> = each.collect();
    if each.is_empty() { String::new() } else { format!(" for {}", each.join("; ")) }
}

fn authorities(nodes: &[NodeCertificate]) -> String {
    let mut known = BTreeMap::<&str, (&Authority, Vec<&str>)>::new();
    for node in nodes {
        for authority in &node.trusts {
            known.entry(&authority.id).or_insert((authority, Vec::new())).1.push(&node.node);
        }
    }
    let asked = nodes.iter().filter(|node| node.silent.is_empty()).count();
    let rows = known.values().map(|(authority, trusted_by)| {
        let everybody = trusted_by.len() == asked;
        let keys = nodes.iter().filter(|node| node.keys.contains(&authority.id));
        let keys: Vec<_> = keys.map(|node| node.node.as_str()).collect();
        [
            short(&authority.id).to_owned(),
            authority.name.clone(),
            time(authority.end_unix_ms),
            if everybody { "all reachable nodes".to_owned() } else { trusted_by.join(", ") },
            dash(&keys.join(", ")),
        ]
    });
    let headings =
        [("CA", Left), ("NAME", Left), ("EXPIRES", Left), ("TRUSTED BY", Left), ("KEY ON", Left)];
    columns(headings, &rows.collect::<Vec<_>>(), "")
}

fn nodes(nodes: &[NodeCertificate]) -> String {
    let rows = nodes.iter().map(|node| match node.silent.as_str() {
        "" => [node.node.clone(), dash(short(&node.authority)), time(node.end_unix_ms)],
        reason => [node.node.clone(), "-".to_owned(), format!("unknown: {reason}")],
    });
    let headings = [("NODE", Left), ("ISSUER", Left), ("EXPIRES", Left)];
    columns(headings, &rows.collect::<Vec<_>>(), "")
}

/// What `lvsctl ca rotate` says. `over`: it has waited for the end.
pub(crate) fn begun(answer: &RotateAuthorityResponse, over: bool) -> String {
    let to = short(&answer.to);
    if over {
        let tokens = match answer.tokens {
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
    let verb = if answer.under_way { "is already replacing" } else { "is replacing" };
    let tokens = match answer.tokens {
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
    fn a_replacement_names_the_nodes_it_waits_for() {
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
        let off = NodeCertificate {
            node: "web-2".into(),
            silent: "no answer".into(),
            ..NodeCertificate::default()
        };
        let answer = ListCertificatesResponse {
            made_by: "fleet".into(),
            nodes: vec![
                NodeCertificate { keys: vec![old.id.clone(), new.id.clone()], ..node("lvs-1") },
                NodeCertificate { trusts: vec![old.clone()], ..node("web-1") },
                off,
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
        insta::assert_snapshot!(page(&answer), @r"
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

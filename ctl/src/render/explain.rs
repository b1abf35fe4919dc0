//! Output of `lvsctl explain`: the factors behind each real server's weight.

use lvsmesh_proto::v1::{
    ExplainResponse, ExplainedLink, ExplainedPool, ExplainedRealServer, KernelWeight,
};

use super::counted;

/// Renders one line per real server. Adds the factors that decide its weight if it has a problem or `detailed` is set.
pub(crate) fn render_explanation(response: &ExplainResponse, detailed: bool) -> String {
    let ExplainResponse {
        service,
        listens,
        scheduler,
        holder,
        pools,
        unread,
        verdict,
        reasons,
        routed,
        source_nat,
        trial,
    } = response;
    let mut text = format!("service {service}  {}  {scheduler}\n", listens.join(", "));
    let routes = routed
        .iter()
        .flat_map(|it| &it.directors)
        .map(|it| format!("{} ({})", it.director, super::routed_vips::route_state(it)));
    text += &match holder.as_str() {
        _ if *trial => "on trial: these are the weights that a takeover would set\n".to_owned(),
        _ if routed.is_some() => {
            format!("routed through {}\n", routes.collect::<Vec<_>>().join(", "))
        }
        "" => "no director holds the VIP, so clients get no response; see `lvsctl vip status`\n"
            .to_owned(),
        holder => format!("{holder} holds the VIP\n"),
    };
    // Without a holder, the previous line already explains the verdict.
    if !verdict.is_empty() && (!holder.is_empty() || routed.is_some() || *trial) {
        let messages: Vec<&str> = reasons.iter().map(|it| it.message.as_str()).collect();
        let separator = if messages.is_empty() { "" } else { ": " };
        text += &format!("{verdict}{separator}{}\n", messages.join("; "));
        text.extend(reasons.iter().flat_map(|it| &it.fix).map(|fix| format!("fix: {fix}\n")));
    }
    if *source_nat {
        text += "source NAT: real servers see the holder's address, and a failover ends open connections\n";
    }
    for KernelWeight { director, reason, .. } in unread {
        text += &format!("cannot read the IPVS table of {director}: {reason}\n");
    }
    for pool in pools {
        text += &format!("\n{}", pool_heading(pool));
        for real_server in &pool.real_servers {
            text += &real_server_summary(real_server);
            if detailed || needs_attention(real_server) {
                text += &render_weight_factors(real_server);
            }
        }
    }
    text
}

fn pool_heading(pool: &ExplainedPool) -> String {
    let ExplainedPool { name, serves, reason, real_servers } = pool;
    let verdict = if *serves { "serves" } else { "does not serve" };
    let reason = if reason.is_empty() { String::new() } else { format!(": {reason}") };
    let empty_note = if real_servers.is_empty() { ", and has no real servers" } else { "" };
    format!("pool {name} {verdict}{reason}{empty_note}\n")
}

fn real_server_summary(real_server: &ExplainedRealServer) -> String {
    let ExplainedRealServer { address, node, weight, links, .. } = real_server;
    let node = if node.is_empty() { String::new() } else { format!(" ({node})") };
    let blockers: Vec<&str> =
        links.iter().filter(|link| link.holds_back).map(|link| link.name.as_str()).collect();
    let blocked_by = blockers.join(", ");
    let verdict = match weight {
        Some(weight @ 1..) if !blockers.contains(&"limit") => {
            format!("new connections, with weight {weight}")
        }
        Some(_) => format!("no new connections, open ones continue; blocked by: {blocked_by}"),
        None => format!("no traffic; blocked by: {blocked_by}"),
    };
    format!("{address}{node}  {verdict}\n")
}

/// Whether something other than its pool keeps traffic from the real server, or a kernel lacks the desired weight.
fn needs_attention(real_server: &ExplainedRealServer) -> bool {
    let ExplainedRealServer { links, kernels, weight, .. } = real_server;
    let is_blocked = links.iter().any(|link| link.holds_back && link.name != "pool");
    // A director that should have no entry also reports a reason, but has no `listen`.
    let differs = |it: &KernelWeight| !it.reason.is_empty() && !it.listen.is_empty();
    is_blocked || kernels.iter().any(differs) || (weight.is_some() && kernels.is_empty())
}

fn render_weight_factors(real_server: &ExplainedRealServer) -> String {
    let ExplainedRealServer { links, kernels, .. } = real_server;
    let has_several_listens = kernels.iter().any(|one| {
        kernels.iter().any(|two| one.director == two.director && one.listen != two.listen)
    });
    let name = |it: &KernelWeight| match has_several_listens {
        true => format!("{} {}", it.director, it.listen),
        false => it.director.clone(),
    };
    let names: Vec<String> = kernels.iter().map(name).collect();
    let all = links.iter().map(|link| &link.name).chain(&names);
    let width = all.map(|name| name.chars().count()).max().unwrap_or_default();
    let mut text = String::new();
    for ExplainedLink { name, holds_back, what, remedy } in links {
        let mark = if *holds_back { '>' } else { ' ' };
        text += &format!("{mark} {name:<width$}  {}\n", what.replace('\n', " "));
        if *holds_back && !remedy.is_empty() {
            text += &format!("  {:<width$}  {remedy}\n", "");
        }
    }
    for (name, kernel) in names.iter().zip(kernels) {
        text += &format!("  {name:<width$}  {}\n", format_kernel_entry(kernel));
    }
    text
}

/// Formats a kernel entry, such as `weight 0, 12 connections, 3 persistence templates`.
fn format_kernel_entry(kernel: &KernelWeight) -> String {
    let KernelWeight { weight, active, inactive, persistent, reason, .. } = kernel;
    let mut parts = match weight {
        Some(weight) => vec![format!("weight {weight}")],
        None => vec!["not in its IPVS table".to_owned()],
    };
    for (count, noun) in
        [(active, "connection"), (inactive, "inactive one"), (persistent, "persistence template")]
    {
        if *count > 0 {
            parts.push(counted(*count, noun));
        }
    }
    let parts = parts.join(", ");
    if reason.is_empty() { parts } else { format!("{parts}: {reason}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_link(name: &str, holds_back: bool, what: &str, remedy: &str) -> ExplainedLink {
        ExplainedLink { name: name.into(), holds_back, what: what.into(), remedy: remedy.into() }
    }

    fn kernel_weight(
        director: &str,
        weight: Option<u32>,
        active: u32,
        reason: &str,
    ) -> KernelWeight {
        let listen = weight.map_or("", |_| "tcp 192.168.3.100:80").to_owned();
        let (director, reason) = (director.to_owned(), reason.to_owned());
        KernelWeight { director, listen, weight, active, inactive: 2, persistent: 1, reason }
    }

    fn sample_response() -> ExplainResponse {
        let passing = [
            sample_link("weight", false, "3, from the document", ""),
            sample_link("pool", false, "web serves", ""),
        ];
        let drained = ExplainedRealServer {
            address: "192.168.3.3:80".into(),
            node: "rs-1".into(),
            weight: Some(0),
            links: vec![
                passing[0].clone(),
                sample_link(
                    "drain",
                    true,
                    "drained by operator/ann: new kernel",
                    "undrain it with `lvsctl undrain rs-1`",
                ),
                passing[1].clone(),
            ],
            kernels: vec![
                kernel_weight("lvs-1", Some(3), 12, "is to be 0"),
                kernel_weight("lvs-2", Some(0), 0, ""),
            ],
        };
        let serving = ExplainedRealServer {
            address: "192.168.3.4:80".into(),
            weight: Some(3),
            links: passing.to_vec(),
            kernels: vec![
                kernel_weight("lvs-1", Some(3), 7, ""),
                kernel_weight("lvs-2", Some(3), 0, ""),
            ],
            ..<_>::default()
        };
        let standby = ExplainedRealServer {
            address: "192.168.3.9:80".into(),
            links: vec![passing[0].clone(), sample_link("pool", true, "pool web serves", "")],
            kernels: vec![KernelWeight { director: "lvs-1".into(), ..<_>::default() }],
            ..<_>::default()
        };
        let pool = |name: &str, serves, reason: &str, real_servers| ExplainedPool {
            name: name.into(),
            serves,
            reason: reason.into(),
            real_servers,
        };
        ExplainResponse {
            service: "web".into(),
            listens: vec!["tcp 192.168.3.100:80".into()],
            scheduler: "wlc".into(),
            holder: "lvs-1".into(),
            pools: vec![
                pool("web", true, "", vec![drained, serving]),
                pool("spare", false, "pool web serves", vec![standby]),
            ],
            unread: vec![],
            ..Default::default()
        }
    }

    #[test]
    fn explain_marks_factors_that_block_traffic() {
        insta::assert_snapshot!(render_explanation(&sample_response(), false), @r"
        service web  tcp 192.168.3.100:80  wlc
        lvs-1 holds the VIP

        pool web serves
        192.168.3.3:80 (rs-1)  no new connections, open ones continue; blocked by: drain
          weight  3, from the document
        > drain   drained by operator/ann: new kernel
                  undrain it with `lvsctl undrain rs-1`
          pool    web serves
          lvs-1   weight 3, 12 connections, 2 inactive ones, 1 persistence template: is to be 0
          lvs-2   weight 0, 2 inactive ones, 1 persistence template
        192.168.3.4:80  new connections, with weight 3

        pool spare does not serve: pool web serves
        192.168.3.9:80  no traffic; blocked by: pool
        ");
        let without_holder = ExplainResponse { holder: String::new(), ..sample_response() };
        assert!(
            render_explanation(&without_holder, false)
                .contains("\nno director holds the VIP, so clients get no response")
        );
    }

    #[test]
    fn detailed_output_shows_factors_of_healthy_real_server() {
        let mut response = sample_response();
        response.pools.truncate(1);
        response.pools[0].real_servers.remove(0);
        assert!(!render_explanation(&response, false).contains("from the document"));
        assert!(render_explanation(&response, true).contains("from the document"));
    }
}

//! `lvsctl explain`.

use std::net::IpAddr;

use lvsmesh_core::document::reading::nearest;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::watch::WatchOption;
use crate::client::Client;
use crate::command::changes::get::fetch_latest_revision;
use crate::command::changes::simulate::simulate_live_fleet;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Format, Outcome, format_output};
use crate::render::explain as render;
use crate::render::explain_vip::VipExplanation;

const EXAMPLES: &str = "\
Examples:
  lvsctl explain web                    why each real server does or does not get traffic
  lvsctl explain web rs-1               all details for one real server
  lvsctl explain web 192.168.3.3:80 -o json
  lvsctl explain 192.168.3.100          who holds this VIP and why, and what if it fails";

/// Explain who holds a VIP and why, or why a service's real servers do or do not get traffic.
///
/// For a service, each line is one factor; `>` marks those that block new connections. The current IPVS weight on each
/// director follows.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Explain {
    /// A service, a VIP group, or one of its addresses. A name that both have means the service.
    #[arg(value_name = "NAME", add = Names::ServicesAndVips)]
    service: String,

    /// A node's name, ADDRESS or ADDRESS:PORT. Default: all real servers of the service.
    #[arg(
        value_name = "REAL SERVER",
        default_value = "",
        hide_default_value = true,
        add = Names::RealServers
    )]
    real_server: String,

    #[command(flatten)]
    watch_option: WatchOption,
}

impl Explain {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let Self { service, real_server, watch_option } = self;
        let request = v1::ExplainRequest { service, real_server };
        watch_option
            .run_or_watch(options, async |client, format| explain(client, format, &request).await)
            .await
    }
}

async fn explain(
    client: &Client,
    format: Format,
    request: &v1::ExplainRequest,
) -> Result<Outcome, Failure> {
    let result = client.call(request.clone(), ControlClient::explain).await;
    let response = match result {
        Err(failure) if failure.exit_code == Exit::NotFound && request.real_server.is_empty() => {
            return explain_vip_group(client, format, &request.service).await;
        }
        result => result?,
    };
    let detailed = format.is_wide() || !request.real_server.is_empty();
    format_output(format, &response, || render::render_explanation(&response, detailed))
        .map(Outcome::success)
}

async fn explain_vip_group(
    client: &Client,
    format: Format,
    name: &str,
) -> Result<Outcome, Failure> {
    let status = client.fetch_status().await?;
    let address = name.parse::<IpAddr>().map(|address| address.to_string());
    let is_named = |vip: &&v1::VipStatus| {
        vip.name == name || address.as_ref().is_ok_and(|address| vip.addresses.contains(address))
    };
    let vip = status.vips.iter().find(is_named).ok_or_else(|| not_found_error(&status, name))?;
    let document = fetch_latest_revision(client).await?.document;
    // A node's status covers all its failover sets. The simulation of the holder's failure tells them apart.
    let mut sets = Vec::new();
    if vip.routed.is_none() && document.named_sets().next().is_some() {
        let holder = Some(vip.holder.clone()).filter(|holder| !holder.is_empty());
        sets = simulate_live_fleet(client, Vec::from_iter(holder)).await?.sets;
    }
    let set = sets.iter().find(|set| set.name == vip.failover_set);
    let explanation = VipExplanation::new(&document, &status, vip, set);
    format_output(format, &explanation, || explanation.render()).map(Outcome::success)
}

fn not_found_error(status: &v1::StatusResponse, name: &str) -> Failure {
    let services = status.services.iter().map(|service| service.name.as_str());
    let names = services.chain(status.vips.iter().map(|vip| vip.name.as_str()));
    let hint = match nearest(name, names) {
        Some(similar) => format!("did you mean `{similar}`?"),
        None => "`lvsctl status` lists the services and VIP groups".to_owned(),
    };
    Failure::new(Exit::NotFound, format!("service or VIP group `{name}` not found")).with_hint(hint)
}

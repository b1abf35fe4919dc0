//! `lvsctl ipvs zero`.

use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::node_selection::{NodeSelection, UnreachableDirectors, query_all_directors};
use crate::client::Retry;
use crate::error::Failure;
use crate::options::Options;
use crate::output::PerNode;
use crate::output::{Outcome, format_output};
use lvsmesh_interop::ipvsadm;

/// Zero the counters of one service, or of all.
#[derive(Debug, clap::Args)]
pub(crate) struct Zero {
    #[command(flatten)]
    node_selection: NodeSelection,

    #[command(flatten)]
    service: ServiceSelector,
}

/// Selects a service in ipvsadm's syntax. The default is all services.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(multiple = false)]
pub(crate) struct ServiceSelector {
    /// A TCP service.
    #[arg(short, long, value_name = "ADDRESS:PORT")]
    tcp_service: Option<String>,

    /// A UDP service.
    #[arg(short, long, value_name = "ADDRESS:PORT")]
    udp_service: Option<String>,

    /// An SCTP service.
    #[arg(long, value_name = "ADDRESS:PORT")]
    sctp_service: Option<String>,

    /// The service of a firewall mark.
    #[arg(short, long, value_name = "MARK")]
    fwmark_service: Option<String>,

    /// The IPv6 service of a firewall mark.
    #[arg(short = '6', long, value_name = "MARK")]
    fwmark_service_6: Option<String>,
}

impl Zero {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let service = parse_selector(&self.service)?;
        let (client, format) = (options.client()?, options.format());
        let zero = async |node| {
            let request = v1::ZeroIpvsRequest { node, service: service.clone() };
            // Zeroing is idempotent.
            client.call_mutating(Retry::Idempotent, request, ControlClient::zero_ipvs).await
        };
        let (responses, unreachable) = match self.node_selection.all {
            true => query_all_directors(&client, zero).await?,
            false => (
                vec![zero(self.node_selection.node.clone()).await?],
                UnreachableDirectors::default(),
            ),
        };
        let nodes = responses.into_iter().map(|response| response.node).collect::<Vec<_>>();
        let text = format_output(format, &PerNode::from_iter(&nodes), || {
            nodes.iter().map(|node| format!("zeroed the counters of node `{node}`\n")).collect()
        })?;
        Ok(unreachable.into_output(text, &[]))
    }
}

fn parse_selector(named: &ServiceSelector) -> Result<Option<v1::IpvsService>, Failure> {
    let candidates = [
        ("-t", &named.tcp_service, ""),
        ("-u", &named.udp_service, ""),
        ("--sctp-service", &named.sctp_service, ""),
        ("-f", &named.fwmark_service, ""),
        ("-f", &named.fwmark_service_6, " -6"),
    ];
    let arguments = candidates
        .iter()
        .find_map(|(option, value, suffix)| Some(format!("{option} {}{suffix}", value.as_ref()?)));
    arguments
        .map(|arguments| ipvsadm::parse_service_selector(&arguments))
        .transpose()
        .map_err(Failure::usage)
}

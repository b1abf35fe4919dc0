//! `lvsctl ipvs zero`.

use lvsmesh_proto::v1;

use super::node_selection::{NodeSelection, UnreachableDirectors, each};
use crate::client::Repeat;
use crate::error::Failure;
use crate::options::Options;
use crate::output::PerNode;
use crate::output::{Done, present};
use lvsmesh_interop::ipvsadm;

/// Zero the counters of one service, or of all.
#[derive(Debug, clap::Args)]
pub(crate) struct Zero {
    #[command(flatten)]
    whose: NodeSelection,

    #[command(flatten)]
    service: Named,
}

/// A service, named as ipvsadm names it; none means all.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(multiple = false)]
pub(crate) struct Named {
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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let service = named(&self.service)?;
        let (client, format) = (options.client()?, options.format());
        let zero = async |node| {
            let request = v1::ZeroIpvsRequest { node, service: service.clone() };
            // Twice is as good as once.
            client
                .call(Repeat::Freely, request, async |control, request| {
                    control.zero_ipvs(request).await
                })
                .await
        };
        let (answers, unheard) = match self.whose.all {
            true => each(&client, zero).await?,
            false => (vec![zero(self.whose.node.clone()).await?], UnreachableDirectors::default()),
        };
        let nodes = answers.into_iter().map(|answer| answer.node).collect::<Vec<_>>();
        let text = present(format, &PerNode::from_iter(&nodes), || {
            nodes.iter().map(|node| format!("zeroed the counters of node `{node}`\n")).collect()
        })?;
        Ok(unheard.beside(text, &[]))
    }
}

fn named(named: &Named) -> Result<Option<v1::IpvsService>, Failure> {
    let Named { tcp_service, udp_service, sctp_service, fwmark_service, fwmark_service_6 } = named;
    let words = [
        ("-t", tcp_service, ""),
        ("-u", udp_service, ""),
        ("--sctp-service", sctp_service, ""),
        ("-f", fwmark_service, ""),
        ("-f", fwmark_service_6, " -6"),
    ];
    let given = words
        .iter()
        .find_map(|(option, value, more)| Some(format!("{option} {}{more}", value.as_ref()?)));
    given.map(|given| ipvsadm::parse_service_selector(&given)).transpose().map_err(Failure::usage)
}

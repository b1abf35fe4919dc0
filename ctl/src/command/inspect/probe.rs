//! `lvsctl probe`.

use lvsmesh_proto::internal::status::HopResult;
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use crate::client::Client;
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::probe::render_table;

/// Test the way of a client's packets to each real server of a service, and name the hop that fails.
///
/// Exits with 3 if a hop fails, or if nothing could be tested. `unknown` means that there is no evidence for a hop.
#[derive(Debug, clap::Args)]
pub(crate) struct Probe {
    /// A service's name.
    #[arg(add = Names::Services)]
    service: String,

    /// A node's name, ADDRESS or ADDRESS:PORT. Default: all real servers that get traffic.
    #[arg(value_name = "REAL SERVER", add = Names::RealServers)]
    real_server: Option<String>,
}

impl Probe {
    pub(crate) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let (service, real_server) = (self.service, self.real_server.unwrap_or_default());
        let request =
            v1::ProbeServiceRequest { service: service.clone(), real_server, node: String::new() };
        let client: Client = options.client()?;
        let response = client.call(request, ControlClient::probe_service).await?;
        let mut stderr: String =
            response.errors.iter().map(|error| format!("error: {error}\n")).collect();
        let mut hops = response.paths.iter().flat_map(|it| &it.hops);
        if response.paths.is_empty() {
            stderr += &format!("no director forwards there; see `lvsctl explain {service}`\n");
        } else if hops.all(|hop| hop.outcome() == Some(HopResult::Unknown)) {
            stderr +=
                "nothing could be tested: a probe needs a single TCP port and a second machine\n";
        }
        let passed = stderr.is_empty() && response.paths.iter().all(|it| it.failed_hop.is_empty());
        let text = format_output(options.format(), &response, || render_table(&response.paths))?;
        Ok(Outcome { stderr, ..Outcome::success(text) }.with_exit_code_if(!passed, Exit::Degraded))
    }
}

//! `lvsctl probe`.

use lvsmesh_proto::v1;

use crate::client::{Client, Repeat};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Done, present};
use crate::render::probe::table;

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
    pub(super) async fn run(self, options: &Options) -> Result<Done, Failure> {
        let (service, real_server) = (self.service, self.real_server.unwrap_or_default());
        let request =
            v1::ProbeServiceRequest { service: service.clone(), real_server, node: String::new() };
        let client: Client = options.client()?;
        let answer = client
            .call(Repeat::Freely, request, async |control, request| {
                control.probe_service(request).await
            })
            .await?;
        let mut complaint: String =
            answer.errors.iter().map(|error| format!("error: {error}\n")).collect();
        if answer.paths.is_empty() {
            complaint += &format!("no director forwards there; see `lvsctl explain {service}`\n");
        } else if answer.paths.iter().flat_map(|it| &it.hops).all(|hop| hop.result == "unknown") {
            complaint +=
                "nothing could be tested: a probe needs a single TCP port and a second machine\n";
        }
        let passed = complaint.is_empty() && answer.paths.iter().all(|it| it.failed_hop.is_empty());
        let done = Done::printed(present(options.format(), &answer, || table(&answer.paths))?);
        Ok(Done { complaint, exit: if passed { Exit::Done } else { Exit::Degraded }, ..done })
    }
}

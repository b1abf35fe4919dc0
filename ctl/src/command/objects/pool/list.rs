//! `lvsctl pool list`.

use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::v1::{PoolStatus, StatusRequest};
use serde::Serialize;

use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::options::Options;
use crate::output::{Outcome, format_output};
use crate::render::pools::render_pools;

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// Only this pool.
    #[arg(add = Names::Pools)]
    name: Option<String>,
}

#[derive(Debug, Serialize)]
struct Json<'a> {
    pools: &'a [PoolStatus],
}

impl List {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let request = StatusRequest { pool_servers: true, ..StatusRequest::default() };
        let mut pools = options.client()?.call(request, ControlClient::status).await?.pools;
        if let Some(name) = self.name {
            pools.retain(|pool| pool.name == name);
            if pools.is_empty() {
                let failure = Failure::new(Exit::NotFound, format!("pool `{name}` not found"));
                return Err(failure.with_hint("`lvsctl pool list` shows all pools"));
            }
        }
        let text =
            format_output(options.format(), &Json { pools: &pools }, || render_pools(&pools))?;
        Ok(Outcome::success(text))
    }
}

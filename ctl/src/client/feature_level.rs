//! An older agent drops the keys of a document that it does not know, and reports success. So it is asked for its feature level first.

use lvsmesh_core::document::feature_level::{Need, newest_unsupported_key};
use lvsmesh_core::model::Document;
use lvsmesh_core::version::{Feature, OLDEST};
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::v1::{StatusRequest, VersionRequest};
use tonic::Status;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

/// The keys of a document that is to be sent: the newest one, unless every release knows them all.
#[derive(Debug)]
pub(crate) struct Keys(Option<Need>);

impl Keys {
    pub(crate) fn of(document: &Document) -> Self {
        Self(newest_unsupported_key(document, OLDEST))
    }

    /// Fails if the agent on this connection, or a leader that it forwards to, would drop a key. From level 4 on, an agent checks the leader itself.
    pub(crate) async fn check(&self, control: &mut ControlClient<Channel>) -> Result<(), Status> {
        let Some(Need { path, word, level }) = &self.0 else { return Ok(()) };
        let mut agent = control.version(VersionRequest {}).await?.into_inner();
        if agent.level >= *level {
            return Ok(());
        }
        // Older agents report no level. One of level 3 remembers requests once it knows that every member has that level, which it learns for a status.
        let fleet_may_know = *level <= Feature::Audit.level();
        if fleet_may_know && !agent.remembers_requests {
            control.status(StatusRequest::default()).await?;
            agent = control.version(VersionRequest {}).await?.into_inner();
        }
        if fleet_may_know && agent.remembers_requests {
            return Ok(());
        }
        let (node, version) = (agent.node, agent.version);
        let or_others = if fleet_may_know { ", or another member," } else { "" };
        let mut refusal = Status::failed_precondition(format!(
            "{path}: `{word}` needs feature level {level}, which node `{node}` (version {version}){or_others} does not have; nothing was changed"
        ));
        let hint = b"upgrade lvs-agent on every node first, see `lvsctl upgrade status`";
        refusal.metadata_mut().insert_bin("lvsmesh-hint-bin", MetadataValue::from_bytes(hint));
        Err(refusal)
    }
}

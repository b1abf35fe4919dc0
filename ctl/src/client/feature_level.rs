//! Checks an agent's feature level before a document is sent, because an older agent drops unknown keys and reports
//! success.

use lvsmesh_core::document::feature_level::{Need, newest_unsupported_key};
use lvsmesh_core::model::Document;
use lvsmesh_core::version::{Feature, OLDEST};
use lvsmesh_proto::v1::control_client::ControlClient;
use lvsmesh_proto::v1::{StatusRequest, VersionRequest};
use tonic::Status;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

/// The feature level that an agent needs to support every key in a document. `None` if all releases support them.
#[derive(Debug)]
pub(crate) struct RequiredLevel(Option<Need>);

impl RequiredLevel {
    pub(crate) fn for_document(document: &Document) -> Self {
        Self(newest_unsupported_key(document, OLDEST))
    }

    /// Fails if the connected agent, or the leader that it forwards to, is too old and would silently drop a key of the
    /// document. Agents of feature level 4 or higher check the leader themselves.
    pub(crate) async fn check_agent_support(
        &self,
        control: &mut ControlClient<Channel>,
    ) -> Result<(), Status> {
        let Some(Need { path, word, level }) = &self.0 else { return Ok(()) };
        let mut agent = control.version(VersionRequest {}).await?.into_inner();
        if agent.level >= *level {
            return Ok(());
        }
        // Older agents report no level. A level 3 agent sets `remembers_requests` once it has seen that every member is
        // at level 3. A status request makes it query the members.
        let may_be_supported = *level <= Feature::Audit.level();
        if may_be_supported && !agent.remembers_requests {
            control.status(StatusRequest::default()).await?;
            agent = control.version(VersionRequest {}).await?.into_inner();
        }
        if may_be_supported && agent.remembers_requests {
            return Ok(());
        }
        let (node, version) = (agent.node, agent.version);
        let or_others = if may_be_supported { ", or another member," } else { "" };
        let mut refusal = Status::failed_precondition(format!(
            "{path}: `{word}` needs feature level {level}, which node `{node}` (version {version}){or_others} does not have; nothing was changed"
        ));
        let hint = b"upgrade lvs-agent on every node first, see `lvsctl upgrade status`";
        refusal.metadata_mut().insert_bin("lvsmesh-hint-bin", MetadataValue::from_bytes(hint));
        Err(refusal)
    }
}

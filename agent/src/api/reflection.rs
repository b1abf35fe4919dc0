//! Which calls there are, for clients without protos: gRPC's server reflection, as `v1` and as `v1alpha`, which older clients ask for.
//!
//! What agents say to each other is left out.

use std::task::{Context, Poll};

use futures_util::StreamExt;
use http::Request;
use http_body_util::{BodyStream, StreamBody};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic_reflection::server::{Builder, Error, v1, v1alpha};
use tower::Service;

/// What other programs may know of the protos, with their comments.
fn shown() -> Result<FileDescriptorSet, Error> {
    let mut all = FileDescriptorSet::decode(lvsmesh_proto::DESCRIPTORS)?;
    all.file.retain(|file| !file.package().starts_with("lvsmesh.internal."));
    Ok(all)
}

fn builder() -> Result<Builder<'static>, Error> {
    Ok(Builder::configure()
        .register_file_descriptor_set(shown()?)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        // What the details of errors are made of.
        .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET))
}

/// The service for clients of today.
pub(super) fn current(
    shutdown: &CancellationToken,
) -> Result<UntilShutdown<v1::ServerReflectionServer<impl v1::ServerReflection + use<>>>, Error> {
    Ok(UntilShutdown { inner: builder()?.build_v1()?, shutdown: shutdown.clone() })
}

/// The one for older clients.
pub(super) fn older(
    shutdown: &CancellationToken,
) -> Result<
    UntilShutdown<v1alpha::ServerReflectionServer<impl v1alpha::ServerReflection + use<>>>,
    Error,
> {
    Ok(UntilShutdown { inner: builder()?.build_v1alpha()?, shutdown: shutdown.clone() })
}

/// A service whose clients have asked their last question when the agent stops. They keep their streams open for as long as they run, and the server waits for
/// every stream.
#[derive(Clone, Debug)]
pub(super) struct UntilShutdown<S> {
    inner: S,
    shutdown: CancellationToken,
}

impl<S: NamedService> NamedService for UntilShutdown<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<Request<Body>>> Service<Request<Body>> for UntilShutdown<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> S::Future {
        let stopping = self.shutdown.clone().cancelled_owned();
        let until_then =
            |body| Body::new(StreamBody::new(BodyStream::new(body).take_until(stopping)));
        self.inner.call(request.map(until_then))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_between_agents_is_not_shown() {
        let shown = shown().unwrap();
        let packages: Vec<&str> = shown.file.iter().map(|file| file.package()).collect();
        assert_eq!(packages, ["lvsmesh.v1", "lvsmesh.v1"]);
        let imports = shown.file.iter().flat_map(|file| &file.dependency);
        assert!(imports.clone().all(|import| import.starts_with("lvsmesh/v1/")), "{shown:?}");
        assert!(builder().unwrap().build_v1().is_ok());
    }
}

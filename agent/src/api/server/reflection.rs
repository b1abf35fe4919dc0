//! gRPC server reflection for clients without the protos, as `v1` and, for older clients, `v1alpha`.
//!
//! The internal agent-to-agent protocol is omitted.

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

/// Returns the descriptors of the public protos, including their comments.
fn public_descriptors() -> Result<FileDescriptorSet, Error> {
    let mut all = FileDescriptorSet::decode(lvsmesh_proto::DESCRIPTORS)?;
    all.file.retain(|file| !file.package().starts_with("lvsmesh.internal."));
    Ok(all)
}

fn reflection_builder() -> Result<Builder<'static>, Error> {
    Ok(Builder::configure()
        .register_file_descriptor_set(public_descriptors()?)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        // The types used in error details.
        .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET))
}

pub(crate) fn v1_service(
    shutdown: &CancellationToken,
) -> Result<UntilShutdown<v1::ServerReflectionServer<impl v1::ServerReflection + use<>>>, Error> {
    Ok(UntilShutdown { inner: reflection_builder()?.build_v1()?, shutdown: shutdown.clone() })
}

pub(crate) fn v1alpha_service(
    shutdown: &CancellationToken,
) -> Result<
    UntilShutdown<v1alpha::ServerReflectionServer<impl v1alpha::ServerReflection + use<>>>,
    Error,
> {
    Ok(UntilShutdown { inner: reflection_builder()?.build_v1alpha()?, shutdown: shutdown.clone() })
}

/// Wraps a service and ends its request streams at shutdown. Reflection clients keep their streams open indefinitely,
/// and the server waits for every stream.
#[derive(Clone, Debug)]
pub(crate) struct UntilShutdown<S> {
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
        let end_at_shutdown =
            |body| Body::new(StreamBody::new(BodyStream::new(body).take_until(stopping)));
        self.inner.call(request.map(end_at_shutdown))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reflection_omits_internal_protos() {
        let descriptors = public_descriptors().unwrap();
        let packages: Vec<&str> = descriptors.file.iter().map(|file| file.package()).collect();
        assert_eq!(packages, ["lvsmesh.v1", "lvsmesh.v1"]);
        let imports = descriptors.file.iter().flat_map(|file| &file.dependency);
        assert!(imports.clone().all(|import| import.starts_with("lvsmesh/v1/")), "{descriptors:?}");
        assert!(reflection_builder().unwrap().build_v1().is_ok());
    }
}

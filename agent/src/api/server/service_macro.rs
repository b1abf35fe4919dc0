//! Implements a gRPC service's trait with plain `async fn`s.

pub(crate) type ResponseStream<T> =
    futures_util::stream::BoxStream<'static, Result<T, tonic::Status>>;

pub(crate) type ResponseFuture<'a, T> =
    futures_util::future::BoxFuture<'a, Result<tonic::Response<T>, tonic::Status>>;

/// Takes the place of `#[tonic::async_trait]` on the `impl` of a service. Associated types come first, and the
/// methods cannot name them through `Self`. The `impl` needs a doc comment, because rustfmt skips it otherwise.
/// A method returns the response's message, or an error that converts to a `Status`. The caller imports
/// [`ResponseFuture`].
///
/// That attribute gives each method its own lifetime bounds, under which rustc proves again that everything in the
/// method's future is `Send`. Here the future is boxed in a function without bounds, so that the proofs are shared.
macro_rules! implement_service {
    (
        $(#[$doc:meta])+
        impl $api:ident for $service:ident {
            $(type $stream:ident = $stream_type:ty;)*
            $(
                async fn $name:ident(&$this:ident, $request:tt: $input:ty $(,)?)
                    -> Result<$message:ty, $error:ty> $body:block
            )*
        }
    ) => {
        impl $service {
            $(async fn $name(&$this, $request: $input) -> Result<$message, $error> $body)*
        }

        $(#[$doc])+
        impl $api for $service {
            $(type $stream = $stream_type;)*
            $(
                fn $name<'service: 'call, 'call>(
                    &'service self,
                    request: $input,
                ) -> ResponseFuture<'call, $message> {
                    fn boxed(service: &$service, request: $input) -> ResponseFuture<'_, $message> {
                        Box::pin(async move { Ok(tonic::Response::new(service.$name(request).await?)) })
                    }
                    boxed(self, request)
                }
            )*
        }
    };
}

pub(crate) use implement_service;

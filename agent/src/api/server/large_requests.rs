//! Limits the large documents that are decoded at one time.
//!
//! A call with a document needs up to 70 times the request's size in memory, also while it waits in a job queue. So a
//! large request waits before it is decoded. It is received first, so that a stalled sender delays nobody else.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use tokio::sync::Semaphore;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use crate::api::MAX_CONTROL_REQUEST_LEN;
use crate::blocking::queue::MAX_SMALL_LEN;

const CALLS_WITH_DOCUMENTS: [&str; 3] =
    ["/lvsmesh.v1.Control/Apply", "/lvsmesh.v1.Control/ApplyOnTrial", "/lvsmesh.v1.Control/Plan"];

/// The largest request, with the five bytes that gRPC puts before a message.
const MAX_BODY_LEN: usize = MAX_CONTROL_REQUEST_LEN + 5;

/// The total size of the large requests that are in progress.
const MAX_ADMITTED_LEN: usize = 2 * MAX_BODY_LEN;

/// Wraps the `Control` service.
#[derive(Clone, Debug)]
pub(crate) struct LimitLargeRequests<S> {
    inner: S,
    /// One permit for each byte.
    budget: Arc<Semaphore>,
}

impl<S> LimitLargeRequests<S> {
    pub(crate) fn new(inner: S) -> Self {
        Self { inner, budget: Arc::new(Semaphore::new(MAX_ADMITTED_LEN)) }
    }
}

impl<S: NamedService> NamedService for LimitLargeRequests<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for LimitLargeRequests<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        if !CALLS_WITH_DOCUMENTS.contains(&request.uri().path()) {
            return Box::pin(self.inner.call(request));
        }
        let mut inner = self.inner.clone();
        let budget = Arc::clone(&self.budget);
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let message = match Limited::new(body, MAX_BODY_LEN).collect().await {
                Ok(collected) => collected.to_bytes(),
                Err(error) if error.is::<LengthLimitError>() => return Ok(too_large().into_http()),
                Err(error) => return Ok(Status::from_error(error).into_http()),
            };
            let permits = if message.len() > MAX_SMALL_LEN { message.len() } else { 0 };
            let _admitted = budget.acquire_many(u32::try_from(permits).unwrap_or(u32::MAX)).await;
            inner.call(Request::from_parts(parts, Body::new(Full::new(message)))).await
        })
    }
}

/// Has the code and the first words of tonic's own error, which the other calls return.
fn too_large() -> Status {
    Status::out_of_range(format!(
        "Error, decoded message length too large: the limit is: {MAX_CONTROL_REQUEST_LEN} bytes"
    ))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::{FutureExt as _, stream};
    use http_body_util::StreamBody;
    use hyper::body::{Bytes, Frame};

    use super::*;

    fn plan(body: Body) -> Request<Body> {
        Request::post("/lvsmesh.v1.Control/Plan").body(body).unwrap()
    }

    fn plan_of_len(len: usize) -> Request<Body> {
        plan(Body::new(Full::new(Bytes::from(vec![0; len]))))
    }

    #[tokio::test]
    async fn third_large_request_waits_but_a_small_one_does_not_and_a_stalled_one_takes_no_place() {
        static STARTED: AtomicUsize = AtomicUsize::new(0);
        let mut service = LimitLargeRequests::new(tower::service_fn(|_| {
            STARTED.fetch_add(1, Ordering::Relaxed);
            std::future::pending::<Result<Response<Body>, Infallible>>()
        }));
        let stalled = StreamBody::new(stream::pending::<Result<Frame<Bytes>, Status>>());
        let mut requests = vec![plan(Body::new(stalled))];
        requests.extend([MAX_BODY_LEN, MAX_BODY_LEN, MAX_BODY_LEN, MAX_SMALL_LEN].map(plan_of_len));
        let mut calls: Vec<_> = requests.into_iter().map(|it| service.call(it)).collect();
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        assert_eq!(STARTED.load(Ordering::Relaxed), 3);

        drop(calls.remove(1));
        assert!(calls.iter_mut().all(|call| call.now_or_never().is_none()));
        assert_eq!(STARTED.load(Ordering::Relaxed), 4);

        let refused = service.call(plan_of_len(MAX_BODY_LEN + 1)).await.unwrap();
        let status = Status::from_header_map(refused.headers()).unwrap();
        assert_eq!(status.code(), tonic::Code::OutOfRange);
    }
}

//! Responses that a test prepares for the mock agent.

use std::any::Any;
use std::sync::{Arc, Mutex};

use tonic::Status;

/// Each result replaces the mock's next response of the same type.
#[derive(Clone, Debug, Default)]
pub(super) struct Script(Arc<Mutex<Vec<Box<dyn Any + Send>>>>);

impl Script {
    pub(super) fn respond<A: Send + 'static>(&self, response: A) {
        self.0.lock().unwrap().push(Box::new(Ok::<A, Status>(response)));
    }

    pub(super) fn fail<A: Send + 'static>(&self, status: Status) {
        self.0.lock().unwrap().push(Box::new(Err::<A, Status>(status)));
    }

    pub(super) fn take<A: 'static>(&self) -> Option<Result<A, Status>> {
        let mut results = self.0.lock().ok()?;
        let index = results.iter().position(|result| result.is::<Result<A, Status>>())?;
        results.remove(index).downcast::<Result<A, Status>>().ok().map(|result| *result)
    }
}

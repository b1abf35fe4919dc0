//! Released names of methods that have been renamed.

use std::time::Duration;

use crate::lease::{Span, Timing};

#[doc(hidden)]
impl Span {
    pub fn of(promise: Duration) -> Self {
        Self::from_promise(promise)
    }
}

#[doc(hidden)]
impl Timing {
    pub fn of(span: Span) -> Self {
        Self::from_span(span)
    }
}

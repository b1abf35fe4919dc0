//! JSON forms that `lvsctl` and the webhooks share.

use lvsmesh_core::model::text;

use crate::v1::{Act, Event, Revision};

/// A record with an additional `time` field: its `unix_ms` formatted as text.
#[derive(Debug, serde::Serialize)]
pub struct Timed<T> {
    #[serde(flatten)]
    record: T,
    time: String,
}

macro_rules! timed {
    ($($record:ty),*) => {$(
        impl $record {
            /// Adds a formatted `time` field for JSON output.
            #[must_use]
            pub fn timed(&self) -> Timed<Self> {
                Timed { record: self.clone(), time: text::time(self.unix_ms) }
            }
        }
    )*};
}
timed!(Act, Event, Revision);

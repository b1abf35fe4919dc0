//! Released names that are no longer in use. Each module here is re-exported by the module that it is named after.

pub(crate) mod backup {
    #[doc(hidden)]
    pub use crate::released_paths::wrappers::encode;
}

pub(crate) mod convert {
    #[doc(hidden)]
    pub use crate::convert::{InvalidIpvsEntry as Impossible, uses_delta_history as is_amended};
}

pub(crate) mod root {
    #[doc(hidden)]
    pub use lvsmesh_common::{otlp as receiver, text};
}

pub(crate) mod version {
    #[doc(hidden)]
    pub use crate::version::{client_level as declared, set_client_level as declare};
}

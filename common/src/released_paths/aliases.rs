//! Released names that are no longer in use. Each module here is re-exported by the module that it is named after.

pub(crate) mod otlp {
    #[doc(hidden)]
    pub use crate::otlp::{Endpoint as Way, InvalidEnvVar as Unusable};
}

pub(crate) mod text {
    #[doc(hidden)]
    pub use crate::text::SyntaxError as Syntax;
}

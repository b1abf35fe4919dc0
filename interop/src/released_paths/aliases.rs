//! Released names that are no longer in use. Each module here is re-exported by the module that it is named after.

pub(crate) mod export_keepalived {
    #[doc(hidden)]
    pub use crate::export::keepalived::ExportContext as Known;
}

pub(crate) mod import_build_document {
    #[doc(hidden)]
    pub use crate::import::build_document::ImportSettings as Names;
}

pub(crate) mod ipvsadm {
    #[doc(hidden)]
    pub use crate::ipvsadm::parse_service_selector as named;
}

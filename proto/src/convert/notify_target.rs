//! Converts the objects that a director's notify settings name.

use lvsmesh_core::doctor::notify_targets::{NotifyObject, NotifyTarget};

use crate::internal::v1 as wire;

impl From<NotifyTarget> for wire::NotifyTarget {
    fn from(NotifyTarget { key, object }: NotifyTarget) -> Self {
        match object {
            NotifyObject::Group(name) => Self { key, is_service: false, name },
            NotifyObject::Service(name) => Self { key, is_service: true, name },
        }
    }
}

impl From<&wire::NotifyTarget> for NotifyTarget {
    fn from(wire::NotifyTarget { key, is_service, name }: &wire::NotifyTarget) -> Self {
        let object = match is_service {
            true => NotifyObject::Service(name.clone()),
            false => NotifyObject::Group(name.clone()),
        };
        Self { key: key.clone(), object }
    }
}

//! When the mark of a found service expires.

use std::time::Duration;

use super::reference_document;
use crate::kernel_diff::{Owned, Table};
use crate::kernel_target::explain::service_keys;
use crate::kernel_target::found_services::{Marker, ServiceGroups};
use crate::time::Mono;
use crate::vrrp::Master;

/// Returns whether the mark of a service that the kernel lacks remains after `elapsed`.
fn keeps_mark(master: Master, has_daemon: bool, elapsed: Duration) -> bool {
    let document = reference_document();
    let masters = [(document.vips[0].name.clone(), master)].into();
    let groups = ServiceGroups::new(&document, &masters);
    let mut owned = Owned::default();
    owned.found.services.extend(service_keys(&document.services[0], &document.vips[0]));
    let mut marker = Marker::default();
    for now in [Mono(0), Mono(0).after(elapsed)] {
        marker.update(now, &mut owned, &Table::new(), &groups, has_daemon);
    }
    !owned.found.services.is_empty()
}

#[test]
fn missing_service_is_created_for_a_local_holder_but_not_for_a_backup() {
    for has_daemon in [false, true] {
        assert!(keeps_mark(Master::LocalProgram, has_daemon, Duration::from_secs(14)));
        assert!(!keeps_mark(Master::LocalProgram, has_daemon, Duration::from_secs(15)));
        assert!(keeps_mark(Master::Router, has_daemon, Duration::from_secs(15)));
    }
}

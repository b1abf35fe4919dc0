//! The feature level of each document key.
//!
//! An older release ignores an unknown key or stops at it. A document is therefore committed only if the cluster
//! version covers all its keys; see [`crate::version`].
//!
//! A key of a VIP group, its `vrrp`, a pool, a service or `fleet.ipvs` gets its level from `.since()` in its
//! declaration. The other model types are destructured here and every enum is matched, so a new field or variant does
//! not compile until it has a level: call `Needs::add`, and handle the key in [`for_client`] and [`keep_hidden`].

mod dropped_keys;
mod key_levels;
mod older_clients;
mod pool;
mod sysctl_profile;
mod vip;

pub use dropped_keys::check_dropped_keys;
pub use key_levels::Need;
use key_levels::{Needs, as_old_as_its_parent};
pub use older_clients::{for_client, keep_hidden};
pub use sysctl_profile::fit_sysctl_profile;
pub(crate) use sysctl_profile::has_level_5_spelling;

use crate::model::ipvs::is_newer_sysctl;
use crate::model::{
    Connections, ConsulAgent, DnsZone, Document, Failback, Fleet, Mail, MailTls, NoQuorum,
    Notifications, Publication, Registry, Sync, SysctlProfile, Sysctls, Timeouts, TlsFiles,
    Webhook, WebhookFormat, WebhookUrl,
};
use crate::version::OLDEST;

/// Lists the document's keys that the oldest release does not support, each with its feature level, in order.
#[must_use]
pub fn needs(document: &Document) -> Vec<Need> {
    let Document { fleet, vips, pools, services } = document;
    let mut needs = Needs::default();
    collect_fleet_key_levels(fleet, &mut needs);
    for (index, group) in vips.iter().enumerate() {
        needs.0.extend(vip::group_needs(&format!("vips[{index}]"), group));
    }
    vip::collect_shared_address_levels(vips, &mut needs);
    vip::collect_unprobed_fallback_levels(document, &mut needs);
    for (index, pool) in pools.iter().enumerate() {
        pool::collect_pool_key_levels(index, pool, &mut needs);
    }
    for (index, service) in services.iter().enumerate() {
        vip::collect_service_key_levels(index, service, &mut needs);
    }
    needs.0
}

/// Returns the minimum feature level that can read the whole document.
#[must_use]
pub fn level(document: &Document) -> u32 {
    needs(document).iter().map(|need| need.level).max().unwrap_or(OLDEST)
}

/// Of the document's keys that need a feature level above `level`, returns the first with the highest level.
#[must_use]
pub fn newest_unsupported_key(document: &Document, level: u32) -> Option<Need> {
    let unsupported = needs(document).into_iter().filter(|need| need.level > level);
    unsupported.rev().max_by_key(|need| need.level)
}

fn collect_fleet_key_levels(fleet: &Fleet, needs: &mut Needs) {
    let Fleet { name: _, no_quorum: _, failback: _, ipvs, notifications, publish } = fleet;
    needs.add_settings("fleet.ipvs", &super::ipvs::SETTINGS, ipvs);
    for (index, name) in ipvs.sysctls.values.keys().enumerate() {
        if is_newer_sysctl(name) {
            needs.add(6, format!("fleet.ipvs.sysctls.values[{index}]"), name);
        }
    }
    let Notifications { mail, webhooks } = notifications;
    if *notifications != Notifications::default() {
        needs.add(3, "fleet.notifications", if mail.is_some() { "mail" } else { "webhooks" });
    }
    for (index, Webhook { url, token_file: _, verify: _, tls, format }) in
        webhooks.iter().enumerate()
    {
        let path = format!("fleet.notifications.webhooks[{index}]");
        needs.add_tls_files(&path, tls.files());
        match format {
            WebhookFormat::Json => {}
            WebhookFormat::Slack
            | WebhookFormat::Teams
            | WebhookFormat::Dingtalk
            | WebhookFormat::Alertmanager => needs.add(4, format!("{path}.format"), format.name()),
        }
        match url {
            WebhookUrl::Inline(_) => {}
            WebhookUrl::File(file) => {
                needs.add(4, format!("{path}.url_file"), file);
            }
        }
    }
    for (index, Publication { registry, services: _, ttl: _ }) in publish.iter().enumerate() {
        let level = match registry {
            Registry::Consul(_) | Registry::Dns(_) | Registry::Etcd(_) => 3,
        };
        needs.add(level, format!("fleet.publish[{index}]"), registry.name());
        let files = registry.tls().into_iter().flat_map(TlsFiles::files);
        needs.add_tls_files(&format!("fleet.publish[{index}].{}", registry.name()), files);
    }
}

as_old_as_its_parent! {
    NoQuorum => NoQuorum::Strict | NoQuorum::Sticky | NoQuorum::VrrpFallback | NoQuorum::Auto,
    Failback => Failback::Never | Failback::Delayed(_) | Failback::Immediate,
    Timeouts => Timeouts { tcp: _, tcp_fin: _, udp: _ },
    Sync => Sync { interface: _, id: _, group: _, port: _, ttl: _, maxlen: _ },
    Sysctls => Sysctls { profile: _, values: _ },
    SysctlProfile => SysctlProfile::Kernel | SysctlProfile::Recommended | SysctlProfile::Unset,
    Connections => Connections::Drop | Connections::Keep,
    Mail => Mail {
        to: _, from: _, server: _, port: _, tls: _, verify: _, user: _, password_file: _, helo: _, timeout: _,
    },
    MailTls => MailTls::None | MailTls::Starttls | MailTls::Tls,
    ConsulAgent => ConsulAgent { url: _, tags: _, token_file: _, verify: _, tls: _ },
    TlsFiles => TlsFiles { ca_file: _, cert_file: _, key_file: _ },
    DnsZone => DnsZone { zone: _, server: _, key_file: _ },
}

#[cfg(test)]
mod tests;

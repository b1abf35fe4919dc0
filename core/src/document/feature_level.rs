//! The feature level of each document key.
//!
//! An older release ignores a key that it does not know, or stops at it. So a document is committed only if the cluster version covers all its keys; see
//! [`crate::version`].
//!
//! Every type of the model is destructured here, and every enum matched, so that a new field or variant does not compile until it has a level. A new key
//! needs a call of `Needs::add` with the level of the next release, and a place in [`for_client`] and [`keep_hidden`].

mod key_levels;
mod older_clients;
mod pool;
mod vip;

pub use key_levels::Need;
use key_levels::{Needs, as_old_as_its_parent};
pub use older_clients::{for_client, keep_hidden};

use crate::model::{
    Connections, ConsulAgent, DnsZone, Document, Failback, Fleet, Ipvs, Mail, MailTls, NoQuorum,
    Notifications, Publication, Registry, Sync, SysctlProfile, Sysctls, Timeouts, TlsFiles,
    Webhook, WebhookFormat, WebhookUrl,
};
use crate::version::OLDEST;

/// Every key of the document that the oldest release does not know, in the document's order.
#[must_use]
pub fn needs(document: &Document) -> Vec<Need> {
    let Document { fleet, vips, pools, services } = document;
    let mut needs = Needs::default();
    of_fleet(fleet, &mut needs);
    for (index, group) in vips.iter().enumerate() {
        for (key, value) in vip::newer_keys(group) {
            needs.add(4, format!("vips[{index}].{key}"), value);
        }
        if !group.probe {
            needs.add(5, format!("vips[{index}].probe"), false);
        }
        if group.addresses.is_empty() {
            needs.add(5, format!("vips[{index}].addresses"), "[]");
        }
    }
    for (index, pool) in pools.iter().enumerate() {
        pool::needs(index, pool, &mut needs);
    }
    for (index, service) in services.iter().enumerate() {
        vip::needs(index, service, &mut needs);
    }
    needs.0
}

/// The feature level that reads the whole document.
#[must_use]
pub fn level(document: &Document) -> u32 {
    needs(document).iter().map(|need| need.level).max().unwrap_or(OLDEST)
}

/// The newest key that a reader of that level does not know; of several, the first.
#[must_use]
pub fn beyond(document: &Document, level: u32) -> Option<Need> {
    let unknown = needs(document).into_iter().filter(|need| need.level > level);
    unknown.rev().max_by_key(|need| need.level)
}

fn of_fleet(fleet: &Fleet, needs: &mut Needs) {
    let Fleet { name: _, no_quorum: _, failback: _, ipvs: _, notifications, publish } = fleet;
    let Notifications { mail, webhooks } = notifications;
    if *notifications != Notifications::default() {
        needs.add(3, "fleet.notifications", if mail.is_some() { "mail" } else { "webhooks" });
    }
    for (index, Webhook { url, token_file: _, verify: _, tls, format }) in
        webhooks.iter().enumerate()
    {
        let path = format!("fleet.notifications.webhooks[{index}]");
        needs.of_tls(&path, tls.files());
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
        needs.of_tls(&format!("fleet.publish[{index}].{}", registry.name()), files);
    }
}

as_old_as_its_parent! {
    NoQuorum => NoQuorum::Strict | NoQuorum::Sticky | NoQuorum::VrrpFallback | NoQuorum::Auto,
    Failback => Failback::Never | Failback::Delayed(_) | Failback::Immediate,
    Ipvs => Ipvs { timeouts: _, sync: _, sysctls: _, connections: _ },
    Timeouts => Timeouts { tcp: _, tcp_fin: _, udp: _ },
    Sync => Sync { interface: _, id: _, group: _, port: _, ttl: _, maxlen: _ },
    Sysctls => Sysctls { profile: _, values: _ },
    SysctlProfile => SysctlProfile::Kernel | SysctlProfile::Recommended,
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

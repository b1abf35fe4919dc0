//! Documents for and from clients of an older feature level.
//!
//! Such a client can neither display newer keys nor send them back. It gets the document without those keys, and they
//! are preserved when it replaces the document. Clients below [`UNDECLARED`] are indistinguishable from clients at that
//! level, and get no extra filtering.

use std::collections::BTreeSet;
use std::mem::take;

use super::pool::is_ipv6_loopback;
use super::sysctl_profile::{fit_sysctl_profile, restore_sysctl_profile};
use super::vip::group_needs;
use crate::document::grammar::simple_fields::Settings;
use crate::document::pool::{SETTINGS, check_path};
use crate::document::routes_and_rules::ROUTE_SETTINGS;
use crate::document::{ipvs, service, vip, vrrp};
use crate::model::ipvs::is_newer_sysctl;
use crate::model::{Attach, Vip, VipRoute};
use crate::model::{
    Check, ConsulAgent, ConsulSource, Discovery, Document, EtcdSource, HttpSource,
    KubernetesSource, NacosSource, PoolSource, Registry, TlsFiles, Webhook, WebhookFormat,
    WebhookUrl,
};
use crate::version::Feature;
use crate::version::UNDECLARED;

/// Whether a client at feature `level` must not see the webhook, because it would reject its `url_file` key.
const fn is_webhook_hidden(webhook: &Webhook, level: u32) -> bool {
    level < 4 && matches!(webhook.url, WebhookUrl::File(_))
}

fn is_sysctl_hidden(name: &str, level: u32) -> bool {
    level < 6 && is_newer_sysctl(name)
}

/// Returns the document without the keys and objects that a client at `level` cannot read.
#[must_use]
pub fn for_client(document: &Document, level: u32) -> Document {
    let mut visible = document.clone();
    fit_sysctl_profile(&mut visible.fleet.ipvs.sysctls, level);
    visible.fleet.notifications.webhooks.retain(|webhook| !is_webhook_hidden(webhook, level));
    visible.fleet.ipvs.sysctls.values.retain(|name, _| !is_sysctl_hidden(name, level));
    if level < 4 {
        take_level_4_keys(&mut visible);
        // Older clients reject a group without `interface` and `vrrp`.
        visible.services.retain(|service| document.routed_group(service).is_none());
        visible.vips.retain(|vip| !vip.is_routed());
        visible.vips.iter_mut().for_each(|vip| vip.prefixes.clear());
        visible
            .pools
            .iter_mut()
            .for_each(|pool| pool.checks.retain(|check| !check_needs_level_4(check)));
    }
    if level < 5 {
        visible.vips.retain(|vip| !vip.addresses.is_empty());
    }
    for group in &mut visible.vips {
        vip::SETTINGS.hide(level, group);
        vrrp::SETTINGS.hide(level, &mut group.vrrp);
        group.routes.iter_mut().for_each(|route| ROUTE_SETTINGS.hide(level, route));
    }
    hide_ipv6_loopback_servers(&mut visible, level);
    ipvs::SETTINGS.hide(level, &mut visible.fleet.ipvs);
    visible.pools.iter_mut().for_each(|pool| SETTINGS.hide(level, pool));
    visible.services.iter_mut().for_each(|it| service::SETTINGS.hide(level, it));
    visible
}

/// Copies the keys that [`for_client`] hides from a client at feature `level` from `current` into `sent`, that client's
/// document. Returns their paths in `current`.
pub fn keep_hidden(sent: &mut Document, current: &Document, level: u32) -> Vec<String> {
    let webhooks = &mut sent.fleet.notifications.webhooks;
    let mut restored = Vec::new();
    for (index, webhook) in current.fleet.notifications.webhooks.iter().enumerate() {
        if is_webhook_hidden(webhook, level)
            && webhooks.iter().all(|other| other.url != webhook.url)
        {
            webhooks.insert(index.min(webhooks.len()), webhook.clone());
            restored.push(format!("fleet.notifications.webhooks[{index}].url_file"));
        }
    }
    if restore_sysctl_profile(&mut sent.fleet.ipvs.sysctls, &current.fleet.ipvs.sysctls, level) {
        restored.push("fleet.ipvs.sysctls.profile".to_owned());
    }
    for (index, (&name, &value)) in current.fleet.ipvs.sysctls.values.iter().enumerate() {
        if is_sysctl_hidden(name, level) && !sent.fleet.ipvs.sysctls.values.contains_key(name) {
            sent.fleet.ipvs.sysctls.values.insert(name, value);
            restored.push(format!("fleet.ipvs.sysctls.values[{index}]"));
        }
    }
    if level < 5 {
        restore_hidden_vip_groups(sent, current, level, &mut restored);
    }
    restore_vip_keys(sent, current, level, &mut restored);
    restore_trials(sent, current, level, &mut restored);
    if level < 4 {
        restore_hidden_checks(sent, current, &mut restored);
        let mut hidden = take_level_4_keys(&mut current.clone());
        for mut owner in objects_with_level_4_keys(sent) {
            if let Some(position) = hidden.iter().position(|(id, ..)| *id == owner.id) {
                let (_, path, keys) = hidden.swap_remove(position);
                restored.extend(keys.non_default_key_names().map(|key| format!("{path}.{key}")));
                owner.restore_level_4_keys(keys);
            }
        }
    }
    restore_ipv6_loopback_servers(sent, current, level, &mut restored);
    restored.extend(ipvs::SETTINGS.restore(
        level,
        "fleet.ipvs",
        &current.fleet.ipvs,
        &mut sent.fleet.ipvs,
    ));
    restored.extend(restore_newer_settings(
        &SETTINGS,
        "pools",
        &mut sent.pools,
        &current.pools,
        |it| &it.name,
        level,
    ));
    restored.extend(restore_newer_settings(
        &service::SETTINGS,
        "services",
        &mut sent.services,
        &current.services,
        |it| &it.name,
        level,
    ));
    restored
}

/// Whether a health check uses keys of feature level 4. Older clients then do not see the check at all.
fn check_needs_level_4(check: &Check) -> bool {
    !check.only.is_empty() || check.host_header().is_some()
}

fn restore_hidden_checks(sent: &mut Document, current: &Document, restored: &mut Vec<String>) {
    for (index, pool) in current.pools.iter().enumerate() {
        let sent_pool = sent.pools.iter_mut().find(|sent_pool| sent_pool.name == pool.name);
        let Some(sent_pool) =
            sent_pool.filter(|sent_pool| !sent_pool.checks.iter().any(check_needs_level_4))
        else {
            continue;
        };
        for (check_index, check) in
            pool.checks.iter().enumerate().filter(|(_, it)| check_needs_level_4(it))
        {
            sent_pool.checks.insert(check_index.min(sent_pool.checks.len()), check.clone());
            restored.push(format!("pools[{index}].{}", check_path(&pool.checks, check_index)));
        }
    }
}

fn hide_ipv6_loopback_servers(document: &mut Document, level: u32) {
    for pool in document.pools.iter_mut().filter(|_| level < 6) {
        if let PoolSource::Listed(listed) = &mut pool.source {
            listed.retain(|real_server| !is_ipv6_loopback(real_server));
        }
    }
}

fn restore_ipv6_loopback_servers(
    sent: &mut Document,
    current: &Document,
    level: u32,
    restored: &mut Vec<String>,
) {
    for (index, pool) in current.pools.iter().enumerate().filter(|_| level < 6) {
        let PoolSource::Listed(listed) = &pool.source else { continue };
        if !listed.iter().any(is_ipv6_loopback) {
            continue;
        }
        let sent_pool = sent.pools.iter_mut().find(|sent_pool| sent_pool.name == pool.name);
        let Some(PoolSource::Listed(sent_servers)) = sent_pool.map(|it| &mut it.source) else {
            continue;
        };
        // A generic gRPC client may send them itself.
        if sent_servers.iter().any(is_ipv6_loopback) {
            continue;
        }
        for (position, server) in listed.iter().enumerate().filter(|(_, it)| is_ipv6_loopback(it)) {
            sent_servers.insert(position.min(sent_servers.len()), *server);
            restored.push(format!("pools[{index}].real_servers[{position}]"));
        }
    }
}

/// Restores `trial` where [`restore_vip_keys`] does not, because the group is routed before or after the change.
fn restore_trials(sent: &mut Document, current: &Document, level: u32, restored: &mut Vec<String>) {
    if level >= Feature::Trials.level() {
        return;
    }
    for (index, group) in current.vips.iter().enumerate().filter(|(_, it)| it.trial) {
        if let Some(sent) = sent.vips.iter_mut().find(|it| it.name == group.name && !it.trial) {
            sent.trial = true;
            restored.push(format!("vips[{index}].trial"));
        }
    }
}

/// Restores the keys of held VIP groups. Drops `vrrp.sources` if the client has changed the adverts' family, a
/// prefix length or a label if it has removed the address, and the keys that need `attach: address` without that.
fn restore_vip_keys(
    sent: &mut Document,
    current: &Document,
    level: u32,
    restored: &mut Vec<String>,
) {
    for (index, group) in current.vips.iter().enumerate().filter(|(_, it)| !it.is_routed()) {
        let same_name = sent.vips.iter_mut().find(|it| it.name == group.name);
        let Some(sent) = same_name.filter(|it| !it.is_routed()) else { continue };
        let (path, mut group) = (format!("vips[{index}]"), group.clone());
        // A generic gRPC client that sends one key of level 4 knows them all.
        let knows_level_4 = group_needs(&path, sent).iter().any(|need| need.level == 4);
        let level = if knows_level_4 { level.max(4) } else { level };
        group.prefixes.retain(|address, _| sent.addresses.contains(address));
        group
            .labels
            .retain(|(it, _)| sent.attach == Attach::Address && sent.addresses.contains(it));
        group.keep_prefix &= sent.attach == Attach::Address;
        if sent.is_ipv6_only() != group.is_ipv6_only() {
            group.vrrp.sources.clear();
        }
        if level < 4 && !group.prefixes.is_empty() {
            sent.prefixes = take(&mut group.prefixes);
            restored.push(format!("{path}.addresses"));
        }
        let vrrp_path = format!("{path}.vrrp");
        restored.extend(vrrp::SETTINGS.restore(level, &vrrp_path, &group.vrrp, &mut sent.vrrp));
        restored.extend(vip::SETTINGS.restore(level, &path, &group, sent));
        restored.extend(restore_route_keys(level, &path, &group.routes, &mut sent.routes));
    }
}

/// Restores `onlink` in each new or changed route whose next hop had it. Returns the paths in `current`.
fn restore_route_keys(
    level: u32,
    group_path: &str,
    current: &[VipRoute],
    sent: &mut [VipRoute],
) -> BTreeSet<String> {
    let mut restored = BTreeSet::new();
    for sent in sent.iter_mut().filter(|it| !current.contains(it)) {
        for (index, route) in current.iter().enumerate() {
            if route.via == sent.via && route.interface == sent.interface {
                let path = format!("{group_path}.routes[{index}]");
                restored.extend(ROUTE_SETTINGS.restore(level, &path, route, sent));
            }
        }
    }
    restored
}

/// Copies settings that a client at `level` cannot see from `current` into `sent`. Returns their paths in `list`.
fn restore_newer_settings<T>(
    settings: &Settings<T>,
    list: &str,
    sent: &mut [T],
    current: &[T],
    name: fn(&T) -> &String,
    level: u32,
) -> Vec<String> {
    let mut restored = Vec::new();
    for (index, object) in current.iter().enumerate() {
        if !settings.settings_used_above_level(level.max(UNDECLARED), object).is_empty()
            && let Some(sent) = sent.iter_mut().find(|it| name(it) == name(object))
        {
            restored.extend(settings.restore(level, &format!("{list}[{index}]"), object, sent));
        }
    }
    restored
}

/// Copies into `sent` the VIP groups that an older client cannot see, and their services.
fn restore_hidden_vip_groups(
    sent: &mut Document,
    current: &Document,
    level: u32,
    restored: &mut Vec<String>,
) {
    let is_hidden = |vip: &Vip| vip.addresses.is_empty() || (level < 4 && vip.is_routed());
    for (index, vip) in current.vips.iter().enumerate() {
        let sent_vip = sent.vips.iter().find(|sent_vip| sent_vip.name == vip.name);
        // A generic gRPC client may send the group itself.
        if !is_hidden(vip) || sent_vip.is_some_and(is_hidden) {
            continue;
        }
        sent.vips.insert(index.min(sent.vips.len()), vip.clone());
        restored.push(format!("vips[{index}]"));
        for (index, service) in
            current.services.iter().enumerate().filter(|(_, it)| it.vip == vip.name)
        {
            sent.services.insert(index.min(sent.services.len()), service.clone());
            restored.push(format!("services[{index}]"));
        }
    }
}

/// A webhook, registry or discovery source whose TLS or format keys need feature level 4.
struct ObjectWithLevel4Keys<'a> {
    /// Identifies the object across revisions.
    id: String,
    path: String,
    tls: &'a mut TlsFiles,
    /// Whether `ca_file` is a level 3 key for this object, and so stays visible.
    ca_file_is_visible: bool,
    format: Option<&'a mut WebhookFormat>,
}

/// The values of an object's level 4 keys.
struct Level4Keys {
    tls: TlsFiles,
    format: WebhookFormat,
}

impl Level4Keys {
    fn non_default_key_names(&self) -> impl Iterator<Item = &'static str> {
        let format = (self.format != WebhookFormat::Json).then_some("format");
        self.tls.files().map(|(key, _)| key).chain(format)
    }
}

impl ObjectWithLevel4Keys<'_> {
    fn remove_level_4_keys(&mut self) -> Level4Keys {
        let mut tls = take(self.tls);
        if self.ca_file_is_visible {
            self.tls.ca_file = tls.ca_file.take();
        }
        Level4Keys { tls, format: self.format.as_deref_mut().map(take).unwrap_or_default() }
    }

    /// Puts the hidden keys back, except those that the client set itself, as a generic gRPC client may.
    fn restore_level_4_keys(&mut self, Level4Keys { tls, format }: Level4Keys) {
        let sent = take(self.tls);
        *self.tls = TlsFiles {
            ca_file: sent.ca_file.or(tls.ca_file),
            cert_file: sent.cert_file.or(tls.cert_file),
            key_file: sent.key_file.or(tls.key_file),
        };
        if let Some(sent) = self.format.as_deref_mut().filter(|sent| **sent == WebhookFormat::Json)
        {
            *sent = format;
        }
    }
}

/// Removes the TLS and format keys of feature level 4. Returns `(object ID, object path, keys)` for each object.
fn take_level_4_keys(document: &mut Document) -> Vec<(String, String, Level4Keys)> {
    let taken = objects_with_level_4_keys(document).into_iter().map(|mut owner| {
        let keys = owner.remove_level_4_keys();
        (owner.id, owner.path, keys)
    });
    taken.filter(|(.., keys)| keys.non_default_key_names().next().is_some()).collect()
}

fn objects_with_level_4_keys(document: &mut Document) -> Vec<ObjectWithLevel4Keys<'_>> {
    let mut owners = Vec::new();
    for (index, hook) in document.fleet.notifications.webhooks.iter_mut().enumerate() {
        let Webhook { url: WebhookUrl::Inline(url), tls, format, .. } = hook else { continue };
        let path = format!("fleet.notifications.webhooks[{index}]");
        owners.push(ObjectWithLevel4Keys {
            id: url.clone(),
            path,
            tls,
            ca_file_is_visible: false,
            format: Some(format),
        });
    }
    for (index, publication) in document.fleet.publish.iter_mut().enumerate() {
        let registry = &mut publication.registry;
        let (id, path) =
            (registry.description(), format!("fleet.publish[{index}].{}", registry.name()));
        match registry {
            Registry::Consul(ConsulAgent { tls, .. }) | Registry::Etcd(EtcdSource { tls, .. }) => {
                owners.push(ObjectWithLevel4Keys {
                    id,
                    path,
                    tls,
                    ca_file_is_visible: false,
                    format: None,
                });
            }
            Registry::Dns(_) => {}
        }
    }
    for (index, pool) in document.pools.iter_mut().enumerate() {
        let PoolSource::Discovery(source) = &mut pool.source else { continue };
        let (kind, ca_file_is_visible) =
            (source.name(), matches!(source, Discovery::Kubernetes(_)));
        let (id, path) =
            (format!("{} {kind}", pool.name), format!("pools[{index}].discovery.{kind}"));
        match source {
            Discovery::Http(HttpSource { tls, .. })
            | Discovery::Consul(ConsulSource { tls, .. })
            | Discovery::Etcd(EtcdSource { tls, .. })
            | Discovery::Kubernetes(KubernetesSource { tls, .. })
            | Discovery::Nacos(NacosSource { tls, .. }) => {
                owners.push(ObjectWithLevel4Keys {
                    id,
                    path,
                    tls,
                    ca_file_is_visible,
                    format: None,
                });
            }
            Discovery::File(_) | Discovery::Dns(_) | Discovery::Push => {}
        }
    }
    owners
}

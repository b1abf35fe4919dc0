//! Documents for and from clients of an older feature level.
//!
//! Such a client cannot show newer keys, and cannot send them back. It gets the document without them, and they are kept when it replaces the document.
//! Clients below [`UNDECLARED`] cannot be told from those of that level, and get no such help.

use std::mem::take;

use super::vip::newer_keys;
use crate::document::grammar::simple_fields::Settings;
use crate::document::pool::{SETTINGS, check_name};
use crate::document::service;
use crate::model::Vip;
use crate::model::{
    Check, ConsulAgent, ConsulSource, Discovery, Document, EtcdSource, HttpSource,
    KubernetesSource, NacosSource, PoolSource, Registry, TlsFiles, Webhook, WebhookFormat,
    WebhookUrl,
};
use crate::version::UNDECLARED;

/// Older clients refuse a webhook without `url`, so one with `url_file` is hidden whole.
const fn is_hidden(webhook: &Webhook, level: u32) -> bool {
    level < 4 && matches!(webhook.url, WebhookUrl::File(_))
}

/// The document as a client of that level can read it.
#[must_use]
pub fn for_client(document: &Document, level: u32) -> Document {
    let mut visible = document.clone();
    visible.fleet.notifications.webhooks.retain(|webhook| !is_hidden(webhook, level));
    if level < 4 {
        take_keys(&mut visible);
        // Older clients refuse a group without `interface` and `vrrp`.
        visible.services.retain(|service| document.routed_group(service).is_none());
        visible.vips.retain(|vip| !vip.is_routed());
        for vip in &mut visible.vips {
            (vip.unnumbered, vip.vrrp.virtual_mac) = (false, false);
            (vip.prefixes, vip.routes, vip.rules) = Default::default();
        }
        visible.pools.iter_mut().for_each(|pool| pool.checks.retain(|check| !is_newer(check)));
    }
    if level < 5 {
        visible.vips.retain(|vip| !vip.addresses.is_empty());
        visible.vips.iter_mut().for_each(|vip| vip.probe = true);
    }
    hide(&SETTINGS, &mut visible.pools, level);
    hide(&service::SETTINGS, &mut visible.services, level);
    visible
}

/// Adds to `sent`, which comes from a client of that level, what [`for_client`] hides of `current`. Returns the paths in `current` of what was added.
pub fn keep_hidden(sent: &mut Document, current: &Document, level: u32) -> Vec<String> {
    let webhooks = &mut sent.fleet.notifications.webhooks;
    let mut kept = Vec::new();
    for (index, webhook) in current.fleet.notifications.webhooks.iter().enumerate() {
        if is_hidden(webhook, level) && webhooks.iter().all(|other| other.url != webhook.url) {
            webhooks.insert(index.min(webhooks.len()), webhook.clone());
            kept.push(format!("fleet.notifications.webhooks[{index}].url_file"));
        }
    }
    if level < 4 {
        keep_in_vips(sent, current, &mut kept);
        keep_checks(sent, current, &mut kept);
        let mut hidden = take_keys(&mut current.clone());
        for mut owner in owners(sent) {
            if let Some(place) = hidden.iter().position(|(id, ..)| *id == owner.id) {
                let (_, path, keys) = hidden.swap_remove(place);
                kept.extend(keys.names().map(|key| format!("{path}.{key}")));
                owner.put(keys);
            }
        }
    }
    if level < 5 {
        keep_groups(sent, current, level, &mut kept);
    }
    kept.extend(keep(&SETTINGS, "pools", &mut sent.pools, &current.pools, |it| &it.name, level));
    kept.extend(keep(
        &service::SETTINGS,
        "services",
        &mut sent.services,
        &current.services,
        |it| &it.name,
        level,
    ));
    kept
}

/// A check that means something else without its keys of level 4, and so is hidden whole.
fn is_newer(check: &Check) -> bool {
    !check.only.is_empty() || check.host_header().is_some()
}

fn keep_checks(sent: &mut Document, current: &Document, kept: &mut Vec<String>) {
    for (index, pool) in current.pools.iter().enumerate() {
        let own = sent.pools.iter_mut().find(|own| own.name == pool.name);
        let Some(own) = own.filter(|own| !own.checks.iter().any(is_newer)) else { continue };
        for (place, check) in pool.checks.iter().enumerate().filter(|(_, it)| is_newer(it)) {
            own.checks.insert(place.min(own.checks.len()), check.clone());
            kept.push(format!("pools[{index}].{}", check_name(&pool.checks, place)));
        }
    }
}

fn keep_in_vips(sent: &mut Document, current: &Document, kept: &mut Vec<String>) {
    for (index, vip) in current.vips.iter().enumerate().filter(|(_, vip)| !vip.is_routed()) {
        let own = sent.vips.iter_mut().find(|own| own.name == vip.name);
        let Some(own) = own.filter(|own| newer_keys(own).is_empty()) else { continue };
        (own.unnumbered, own.vrrp.virtual_mac) = (vip.unnumbered, vip.vrrp.virtual_mac);
        (own.prefixes, own.routes, own.rules) =
            (vip.prefixes.clone(), vip.routes.clone(), vip.rules.clone());
        own.prefixes.retain(|address, _| own.addresses.contains(address));
        kept.extend(newer_keys(own).iter().map(|(key, _)| format!("vips[{index}].{key}")));
    }
}

fn hide<T>(settings: &Settings<T>, objects: &mut [T], level: u32) {
    for object in objects {
        settings.beyond(level.max(UNDECLARED), object).iter().for_each(|it| it.reset(object));
    }
}

/// Undoes [`hide`] for the objects of that list.
fn keep<T>(
    settings: &Settings<T>,
    list: &str,
    sent: &mut [T],
    current: &[T],
    name: fn(&T) -> &String,
    level: u32,
) -> Vec<String> {
    let mut kept = Vec::new();
    for (index, object) in current.iter().enumerate() {
        for setting in settings.beyond(level.max(UNDECLARED), object) {
            if let Some(own) =
                sent.iter_mut().find(|own| name(own) == name(object) && setting.is_default(own))
            {
                setting.copy(object, own);
                kept.push(format!("{list}[{index}].{}", setting.key.name));
            }
        }
    }
    kept
}

/// Keeps `probe`, and the groups that are hidden whole.
fn keep_groups(sent: &mut Document, current: &Document, level: u32, kept: &mut Vec<String>) {
    let is_hidden = |vip: &Vip| vip.addresses.is_empty() || (level < 4 && vip.is_routed());
    for (index, vip) in current.vips.iter().enumerate() {
        let mut own = sent.vips.iter_mut().find(|own| own.name == vip.name);
        if let Some(own) = own.as_mut().filter(|own| !vip.probe && own.probe && !own.is_routed()) {
            own.probe = false;
            kept.push(format!("vips[{index}].probe"));
        }
        // A generic gRPC client may send the group itself.
        if !is_hidden(vip) || own.is_some_and(|own| is_hidden(own)) {
            continue;
        }
        sent.vips.insert(index.min(sent.vips.len()), vip.clone());
        kept.push(format!("vips[{index}]"));
        for (index, service) in
            current.services.iter().enumerate().filter(|(_, it)| it.vip == vip.name)
        {
            sent.services.insert(index.min(sent.services.len()), service.clone());
            kept.push(format!("services[{index}]"));
        }
    }
}

/// An object that every client of level 3 sees, and that has keys of level 4.
struct Owner<'a> {
    /// The same in every revision.
    id: String,
    path: String,
    tls: &'a mut TlsFiles,
    /// Its `ca_file` is of level 3.
    shows_ca: bool,
    format: Option<&'a mut WebhookFormat>,
}

/// Its keys of level 4.
struct Keys(TlsFiles, WebhookFormat);

impl Keys {
    fn names(&self) -> impl Iterator<Item = &'static str> {
        let format = (self.1 != WebhookFormat::Json).then_some("format");
        self.0.files().map(|(key, _)| key).chain(format)
    }
}

impl Owner<'_> {
    fn take(&mut self) -> Keys {
        let mut tls = take(self.tls);
        if self.shows_ca {
            self.tls.ca_file = tls.ca_file.take();
        }
        Keys(tls, self.format.as_deref_mut().map(take).unwrap_or_default())
    }

    /// What a client sends by itself, as a generic gRPC client may, stays.
    fn put(&mut self, Keys(tls, format): Keys) {
        let own = take(self.tls);
        *self.tls = TlsFiles {
            ca_file: own.ca_file.or(tls.ca_file),
            cert_file: own.cert_file.or(tls.cert_file),
            key_file: own.key_file.or(tls.key_file),
        };
        if let Some(own) = self.format.as_deref_mut().filter(|own| **own == WebhookFormat::Json) {
            *own = format;
        }
    }
}

/// Removes the keys of level 4, and returns them with their owners' ids and paths.
fn take_keys(document: &mut Document) -> Vec<(String, String, Keys)> {
    let taken = owners(document).into_iter().map(|mut owner| {
        let keys = owner.take();
        (owner.id, owner.path, keys)
    });
    taken.filter(|(.., keys)| keys.names().next().is_some()).collect()
}

fn owners(document: &mut Document) -> Vec<Owner<'_>> {
    let mut all = Vec::new();
    for (index, hook) in document.fleet.notifications.webhooks.iter_mut().enumerate() {
        let Webhook { url: WebhookUrl::Inline(url), tls, format, .. } = hook else { continue };
        let path = format!("fleet.notifications.webhooks[{index}]");
        all.push(Owner { id: url.clone(), path, tls, shows_ca: false, format: Some(format) });
    }
    for (index, publication) in document.fleet.publish.iter_mut().enumerate() {
        let registry = &mut publication.registry;
        let (id, path) =
            (registry.description(), format!("fleet.publish[{index}].{}", registry.name()));
        match registry {
            Registry::Consul(ConsulAgent { tls, .. }) | Registry::Etcd(EtcdSource { tls, .. }) => {
                all.push(Owner { id, path, tls, shows_ca: false, format: None });
            }
            Registry::Dns(_) => {}
        }
    }
    for (index, pool) in document.pools.iter_mut().enumerate() {
        let PoolSource::Discovery(source) = &mut pool.source else { continue };
        let (kind, shows_ca) = (source.name(), matches!(source, Discovery::Kubernetes(_)));
        let (id, path) =
            (format!("{} {kind}", pool.name), format!("pools[{index}].discovery.{kind}"));
        match source {
            Discovery::Http(HttpSource { tls, .. })
            | Discovery::Consul(ConsulSource { tls, .. })
            | Discovery::Etcd(EtcdSource { tls, .. })
            | Discovery::Kubernetes(KubernetesSource { tls, .. })
            | Discovery::Nacos(NacosSource { tls, .. }) => {
                all.push(Owner { id, path, tls, shows_ca, format: None });
            }
            Discovery::File(_) | Discovery::Dns(_) | Discovery::Push => {}
        }
    }
    all
}

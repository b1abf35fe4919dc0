//! Adds, changes and removes single objects of the current revision, with `KEY=VALUE` settings.

mod default_ports;

use std::collections::BTreeSet;
use std::path::Path;

use lvsmesh_common::text::{self, Text};
use lvsmesh_core::document::secrets::redact_revision_message;
use lvsmesh_core::document::{self, NO_CHECK, Value};
use lvsmesh_core::model::{Document, Scheduler, Service, tiers};

use crate::command::changes::conflict_backoff::ConflictBackoff;
use crate::command::changes::get::{fetch_revision_to_change, object_name};
use crate::command::changes::submit_revision::{ChangeOptions, ChangeRequest};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::Outcome;
use default_ports::read_edited;

/// A kind of object that can be edited individually.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ObjectKind {
    /// Document key of the list that holds these objects.
    list_key: &'static str,
    display_name: &'static str,
}

pub(crate) const SERVICE: ObjectKind = ObjectKind { list_key: "services", display_name: "service" };
pub(crate) const POOL: ObjectKind = ObjectKind { list_key: "pools", display_name: "pool" };
pub(crate) const VIP: ObjectKind = ObjectKind { list_key: "vips", display_name: "VIP group" };

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Add {
    /// Name of the new object.
    name: String,

    #[command(flatten)]
    settings: Settings,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Set {
    /// The name.
    #[arg(add = Names::Objects)]
    name: String,

    #[command(flatten)]
    settings: Settings,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Remove {
    /// The name.
    #[arg(add = Names::Objects)]
    name: String,

    #[command(flatten)]
    change_options: ChangeOptions,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Settings {
    /// Document keys with YAML values; `--help` lists the keys. An empty value restores the default.
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = parse_setting, add = Names::DocumentKeys)]
    settings: Vec<Setting>,

    #[command(flatten)]
    change_options: ChangeOptions,
}

/// A parsed `KEY=VALUE` argument.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Setting {
    argument: String,
    key_path: Vec<String>,
    /// The key's new value, or `None` to restore its default.
    value: Option<Value>,
}

pub(crate) fn parse_setting(argument: &str) -> Result<Setting, String> {
    let syntax_error = || format!("invalid `{argument}`: expected KEY=VALUE");
    let (key, value) = argument.split_once('=').ok_or_else(syntax_error)?;
    let key_path: Vec<String> = key.split('.').map(ToOwned::to_owned).collect();
    if key_path.iter().any(String::is_empty) {
        return Err(syntax_error());
    }
    let value = match value {
        "" => None,
        value => {
            let text =
                Text::decode(value.as_bytes().to_vec()).map_err(|error| error.to_string())?;
            Some(text::yaml(&text).map_err(|fault| fault.format_for_file(key))?)
        }
    };
    Ok(Setting { argument: argument.to_owned(), key_path, value })
}

impl Add {
    pub(crate) async fn run(self, kind: ObjectKind, options: &Options) -> Result<Outcome, Failure> {
        let Self { name, settings: Settings { settings, change_options } } = self;
        let description = format!("add {} {name}", kind.display_name);
        submit_edit(options, change_options, &description, |document, version| {
            add_object(document, version, kind, &name, &settings)
        })
        .await
    }
}

impl Set {
    pub(crate) async fn run(self, kind: ObjectKind, options: &Options) -> Result<Outcome, Failure> {
        let Self { name, settings: Settings { settings, change_options } } = self;
        submit_settings(kind, &name, &settings, change_options, options).await
    }
}

impl Settings {
    /// Applies the settings to the document's `fleet` section, and submits the document.
    pub(crate) async fn apply_to_fleet(self, options: &Options) -> Result<Outcome, Failure> {
        let arguments: Vec<&str> =
            self.settings.iter().map(|setting| setting.argument.as_str()).collect();
        let change =
            |document: &Document, version| set_fleet_fields(document, version, &self.settings);
        let description = format!("set {} of the fleet", arguments.join(" "));
        submit_edit(options, self.change_options, &description, change).await
    }
}

/// Applies `settings` to the named object, and submits the document.
pub(crate) async fn submit_settings(
    kind: ObjectKind,
    name: &str,
    settings: &[Setting],
    change_options: ChangeOptions,
    options: &Options,
) -> Result<Outcome, Failure> {
    let arguments: Vec<&str> = settings.iter().map(|setting| setting.argument.as_str()).collect();
    let description = format!("set {} of {} {name}", arguments.join(" "), kind.display_name);
    submit_edit(options, change_options, &description, |document, version| {
        set_object_fields(document, version, kind, name, settings)
    })
    .await
}

impl Remove {
    pub(crate) async fn run(self, kind: ObjectKind, options: &Options) -> Result<Outcome, Failure> {
        let Self { name, mut change_options } = self;
        change_options.names_removal = true;
        let description = format!("remove {} {name}", kind.display_name);
        submit_edit(options, change_options, &description, |document, version| {
            remove_object(document, version, kind, &name)
        })
        .await
    }
}

/// Merges a file's services, and the VIP groups and pools that they use, into the document.
pub(crate) async fn merge_file(
    path: &Path,
    mut change_options: ChangeOptions,
    options: &Options,
) -> Result<Outcome, Failure> {
    let (name, text) = manifest::read_text(path)?;
    let tree = text::yaml(&text).map_err(|fault| Failure::failed(fault.format_for_file(&name)))?;
    change_options.file = Some(manifest::FileOrigin::of(text.as_str()));
    change_options.file_services = Some(service_names(&tree));
    let description = format!("services of {name}");
    submit_edit(options, change_options, &description, |document, version| {
        merge_objects(document, version, &tree, &name)
    })
    .await
}

fn service_names(file: &Value) -> BTreeSet<String> {
    let mut file = file.clone();
    list_mut(&mut file, SERVICE.list_key)
        .iter()
        .filter_map(object_name)
        .map(str::to_owned)
        .collect()
}

/// Applies `change` to the current document and submits the result. Retries revision conflicts until `--timeout`.
/// `change` also gets the cluster version, on which some defaults depend.
pub(crate) async fn submit_edit(
    options: &Options,
    mut change_options: ChangeOptions,
    description: &str,
    change: impl Fn(&Document, u32) -> Result<Document, Failure>,
) -> Result<Outcome, Failure> {
    change_options.validate()?;
    if change_options.message.is_empty() {
        change_options.message = redact_revision_message(description).chars().take(200).collect();
    }
    let client = options.client()?;
    let mut backoff = ConflictBackoff::new(options.connection.timeout);
    loop {
        let base = fetch_revision_to_change(&client).await?;
        let change = |document: &Document| change(document, base.cluster_version);
        let request = ChangeRequest {
            document: change(&base.document)?,
            expected_revision: Some(base.revision),
            change_options: change_options.clone(),
        };
        match request.submit_edit(&base, &change, &client, options.format()).await {
            Err(failure) if failure.exit_code == Exit::Conflict => {
                tokio::time::sleep(backoff.next_delay().ok_or(failure)?).await;
            }
            result => return result,
        }
    }
}

pub(crate) fn add_object(
    document: &Document,
    cluster_version: u32,
    kind: ObjectKind,
    name: &str,
    settings: &[Setting],
) -> Result<Document, Failure> {
    let changed = with_changed_list(document, cluster_version, kind, |objects| {
        if objects.iter().any(|object| is_named(object, name)) {
            let message = format!("{} `{name}` already exists", kind.display_name);
            return Err(Failure::failed(message)
                .with_hint("change it with the `set` subcommand instead of `add`"));
        }
        let mut object = Value::Map(vec![("name".to_owned(), name.into())]);
        if kind == POOL && settings.iter().all(|setting| setting.key_path[0] != "discovery") {
            list_mut(&mut object, "real_servers");
        }
        settings.iter().try_for_each(|setting| setting.apply_to(&mut object))?;
        objects.push(object);
        Ok(())
    })?;
    if kind == POOL && !settings.iter().any(|it| it.is_for("check") && it.value.is_some()) {
        require_check(&changed, name)?;
    }
    Ok(changed)
}

/// Refuses a pool that omits `check`, because a service that is added later could not tell that from `none`.
fn require_check(document: &Document, name: &str) -> Result<(), Failure> {
    let pool = document.pools.iter().enumerate().find(|(_, pool)| pool.name == name);
    let unchecked = pool.filter(|(_, pool)| pool.checks.is_empty());
    let Some(fault) =
        unchecked.and_then(|(index, pool)| document::missing_check_fault(index, pool))
    else {
        return Ok(());
    };
    Err(Failure::failed(format!("{}: {}", fault.path, fault.message))
        .with_hint("add a setting such as check.kind=tcp, or check=none"))
}

fn set_fleet_fields(
    document: &Document,
    cluster_version: u32,
    settings: &[Setting],
) -> Result<Document, Failure> {
    let mut tree = document::encode(document);
    let fleet = entry_mut(&mut tree, "fleet");
    // The delay is valid only with `failback: delayed`, and is present even if the operator has never set it.
    let ends_delay = |it: &Setting| it.is_for("failback") && it.value() != Some(&"delayed".into());
    if settings.iter().any(ends_delay) {
        Setting::clearing("failback_delay").apply_to(fleet)?;
    }
    settings.iter().try_for_each(|setting| setting.apply_to(fleet))?;
    decode_edited(document, tree, cluster_version)
}

fn set_object_fields(
    document: &Document,
    cluster_version: u32,
    kind: ObjectKind,
    name: &str,
    settings: &[Setting],
) -> Result<Document, Failure> {
    let mut changed = with_changed_list(document, cluster_version, kind, |objects| {
        let index = find_object_index(objects, kind, name)?;
        for key in settings.iter().flat_map(Setting::outdated_keys) {
            Setting::clearing(key).apply_to(&mut objects[index])?;
        }
        // The flags of `mh` are present even if the operator has never set them, and are invalid with other schedulers.
        let ends_mh = |it: &Setting| it.is_for("scheduler") && it.value() != Some(&"mh".into());
        let has_mh = |it: &Service| it.name == name && it.scheduler == Scheduler::Mh;
        if settings.iter().any(ends_mh) && document.services.iter().any(has_mh) {
            Setting::clearing("flags").apply_to(&mut objects[index])?;
        }
        let is_routed = kind == VIP && document.routed().any(|vip| vip.name == name);
        for setting in settings {
            // A routed group stores `directors` as `routed.directors`.
            if is_routed && setting.key_path == ["directors"] {
                let stored = Setting {
                    key_path: vec!["routed".to_owned(), "directors".to_owned()],
                    value: None,
                    ..setting.clone()
                };
                stored.apply_to(&mut objects[index])?;
            }
            setting.apply_to(&mut objects[index])?;
        }
        Ok(())
    })?;
    // The group omits `keep_prefix: false` while it has no effect, which does not ask for the default.
    if kind == VIP && !settings.iter().any(|it| it.is_for("keep_prefix")) {
        for (new, old) in changed.vips.iter_mut().zip(&document.vips) {
            new.keep_prefix &= old.keep_prefix;
        }
    }
    if kind == POOL && settings.iter().any(|it| it.key_path == ["check"] && it.value.is_none()) {
        require_check(&changed, name)?;
    }
    Ok(changed)
}

fn remove_object(
    document: &Document,
    cluster_version: u32,
    kind: ObjectKind,
    name: &str,
) -> Result<Document, Failure> {
    with_changed_list(document, cluster_version, kind, |objects| {
        let index = find_object_index(objects, kind, name)?;
        objects.remove(index);
        Ok(())
    })
}

/// Replaces objects of the same name with those in `file`, and appends the others.
fn merge_objects(
    document: &Document,
    cluster_version: u32,
    file: &Value,
    name: &str,
) -> Result<Document, Failure> {
    let file_error = |message: String| Failure::failed(format!("{name}: {message}"));
    let Value::Map(lists) = file else {
        return Err(file_error(
            "the file is not an lvsmesh document: expected keys such as `services`".to_owned(),
        ));
    };
    let mut tree = document::encode(document);
    let mut in_file: Vec<(&str, &str)> = Vec::new();
    for (list, objects) in lists {
        let (true, Value::List(objects)) =
            (["vips", "pools", "services"].contains(&list.as_str()), objects)
        else {
            return Err(file_error(format!(
                "`{list}` is not allowed here: a service file contains services, and the vips and pools that they use"
            )));
        };
        let existing = list_mut(&mut tree, list);
        for object in objects {
            let Some(item_name) = object_name(object) else {
                return Err(file_error(format!("an entry of `{list}` has no name")));
            };
            in_file.push((list, item_name));
            match existing.iter_mut().find(|existing| is_named(existing, item_name)) {
                Some(existing) => *existing = object.clone(),
                None => existing.push(object.clone()),
            }
        }
    }
    let draft =
        read_edited(document, tree).map_err(|faults| Failure::from_faults(name, &faults))?;
    let merged = draft.for_fleet(document, cluster_version);
    let services = merged.services.iter().filter(|it| in_file.contains(&("services", &it.name)));
    let mut used: Vec<(&str, &str)> = Vec::new();
    for service in services {
        used.extend([("services", service.name.as_str()), ("vips", &service.vip)]);
        if let Some(pool) = merged.pool(&service.pool) {
            used.extend(tiers(pool, |name| merged.pool(name)).map(|pool| ("pools", &*pool.name)));
        }
    }
    match in_file.iter().find(|item| !used.contains(item)) {
        Some((list, item_name)) => {
            Err(file_error(format!("no service in this file uses {list}/{item_name}")))
        }
        None => Ok(merged),
    }
}

/// Returns a copy of the document with `change` applied to the list of `kind`.
fn with_changed_list(
    document: &Document,
    cluster_version: u32,
    kind: ObjectKind,
    change: impl FnOnce(&mut Vec<Value>) -> Result<(), Failure>,
) -> Result<Document, Failure> {
    let mut tree = document::encode(document);
    change(list_mut(&mut tree, kind.list_key))?;
    decode_edited(document, tree, cluster_version)
}

/// Decodes an edited copy of the fleet's document. Only its new objects and its cleared keys omit a key whose default
/// could change something, and they get what they would in a file.
fn decode_edited(
    document: &Document,
    tree: Value,
    cluster_version: u32,
) -> Result<Document, Failure> {
    let draft = read_edited(document, tree)
        .map_err(|faults| Failure::from_faults("the changed document", &faults))?;
    let settings = Document { fleet: document.fleet.clone(), ..Document::default() };
    Ok(draft.for_fleet(&settings, cluster_version))
}

/// Returns the list at key `list`, and creates an empty list if there is none.
fn list_mut<'a>(tree: &'a mut Value, list: &str) -> &'a mut Vec<Value> {
    let value = entry_mut(tree, list);
    if !matches!(value, Value::List(_)) {
        *value = Value::List(Vec::new());
    }
    let Value::List(objects) = value else { unreachable!("it is already a list") };
    objects
}

/// Returns the value at `key`, and inserts null if it is missing. Replaces `tree` with a map if it is not one.
fn entry_mut<'a>(tree: &'a mut Value, key: &str) -> &'a mut Value {
    if !matches!(tree, Value::Map(_)) {
        *tree = Value::Map(Vec::new());
    }
    let Value::Map(entries) = tree else { unreachable!("it is already a map") };
    let index = entries.iter().position(|(existing, _)| existing == key).unwrap_or_else(|| {
        entries.push((key.to_owned(), Value::Null));
        entries.len() - 1
    });
    &mut entries[index].1
}

fn is_named(object: &Value, name: &str) -> bool {
    object_name(object) == Some(name)
}

fn find_object_index(objects: &[Value], kind: ObjectKind, name: &str) -> Result<usize, Failure> {
    objects.iter().position(|object| is_named(object, name)).ok_or_else(|| {
        let names: Vec<&str> = objects.iter().filter_map(object_name).collect();
        let failure =
            Failure::new(Exit::NotFound, format!("{} `{name}` not found", kind.display_name));
        if names.is_empty() {
            failure
        } else {
            failure.with_hint(format!("the document has {}", names.join(", ")))
        }
    })
}

impl Setting {
    /// Returns whether it sets the top-level `key`, or a key below that.
    pub(crate) fn is_for(&self, key: &str) -> bool {
        self.key_path.first().is_some_and(|first| first == key)
    }

    pub(crate) fn new(key: &str, value: Value) -> Self {
        Self { argument: key.to_owned(), key_path: vec![key.to_owned()], value: Some(value) }
    }

    fn clearing(key: &str) -> Self {
        Self { value: None, ..Self::new(key, Value::Null) }
    }

    /// Returns the keys whose stored values this setting would make invalid, and which may only have been defaults.
    fn outdated_keys(&self) -> &'static [&'static str] {
        let is =
            |key: &str, value: Value| self.key_path.join(".") == key && self.value == Some(value);
        if is("check", NO_CHECK.into()) || (self.key_path == ["check"] && self.value.is_none()) {
            &["new_servers"]
        } else if is("attach", "responder".into()) {
            &["keep_prefix"]
        } else if is("vrrp.virtual_mac", true.into()) {
            &["attach", "keep_prefix"]
        } else {
            &[]
        }
    }

    pub(crate) const fn value(&self) -> Option<&Value> {
        self.value.as_ref()
    }

    fn apply_to(&self, object: &mut Value) -> Result<(), Failure> {
        let Some((last, parents)) = self.key_path.split_last() else { return Ok(()) };
        if parents.is_empty() && last == "name" {
            return Err(Failure::usage(
                "objects cannot be renamed: add a new one, and remove this one",
            ));
        }
        let parent = parents.iter().fold(object, |parent, key| entry_mut(parent, key));
        match &self.value {
            Some(value) => *entry_mut(parent, last) = value.clone(),
            None => {
                if let Value::Map(entries) = parent {
                    entries.retain(|(key, _)| key != last);
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;

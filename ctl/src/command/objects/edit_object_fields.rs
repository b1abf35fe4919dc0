//! Adds, changes and removes single objects of the current revision, with `KEY=VALUE` settings.

use std::path::Path;

use lvsmesh_common::text::{self, Text};
use lvsmesh_core::document::secrets::redact_revision_message;
use lvsmesh_core::document::{self, Value};
use lvsmesh_core::model::{Document, tiers};

use crate::command::changes::conflict_backoff::ConflictBackoff;
use crate::command::changes::get::{DesiredState, fetch_revision_to_change, object_name};
use crate::command::changes::submit_revision::{ChangeOptions, ChangeRequest};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::Outcome;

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
        submit_edit(options, change_options, &description, |document| {
            add_object(document, kind, &name, &settings)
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
        let change = |document: &Document| set_fleet_fields(document, &self.settings);
        submit_edit(
            options,
            self.change_options,
            &format!("set {} of the fleet", arguments.join(" ")),
            change,
        )
        .await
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
    submit_edit(options, change_options, &description, |document| {
        set_object_fields(document, kind, name, settings)
    })
    .await
}

impl Remove {
    pub(crate) async fn run(self, kind: ObjectKind, options: &Options) -> Result<Outcome, Failure> {
        let Self { name, change_options } = self;
        let description = format!("remove {} {name}", kind.display_name);
        submit_edit(options, change_options, &description, |document| {
            remove_object(document, kind, &name)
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
    let tree = text::yaml(&text)
        .map_err(|fault| Failure::new(Exit::Failed, fault.format_for_file(&name)))?;
    change_options.file = Some(manifest::FileOrigin::of(text.as_str()));
    let description = format!("services of {name}");
    submit_edit(options, change_options, &description, |document| {
        merge_objects(document, &tree, &name)
    })
    .await
}

/// Applies `change` to the current document and submits the result. Retries revision conflicts until `--timeout`.
pub(crate) async fn submit_edit(
    options: &Options,
    mut change_options: ChangeOptions,
    description: &str,
    change: impl Fn(&Document) -> Result<Document, Failure>,
) -> Result<Outcome, Failure> {
    change_options.validate()?;
    if change_options.message.is_empty() {
        change_options.message = redact_revision_message(description).chars().take(200).collect();
    }
    let client = options.client()?;
    let mut backoff = ConflictBackoff::new(options.connection.timeout);
    loop {
        let DesiredState { revision, document, .. } = fetch_revision_to_change(&client).await?;
        let request = ChangeRequest {
            document: change(&document)?,
            expected_revision: Some(revision),
            change_options: change_options.clone(),
        };
        match request.submit_edit(&document, &change, &client, options.format()).await {
            Err(failure) if failure.exit_code == Exit::Conflict => {
                tokio::time::sleep(backoff.next_delay().ok_or(failure)?).await;
            }
            result => return result,
        }
    }
}

pub(crate) fn add_object(
    document: &Document,
    kind: ObjectKind,
    name: &str,
    settings: &[Setting],
) -> Result<Document, Failure> {
    with_changed_list(document, kind, |objects| {
        if objects.iter().any(|object| is_named(object, name)) {
            let message = format!("{} `{name}` already exists", kind.display_name);
            return Err(Failure::new(Exit::Failed, message)
                .with_hint("change it with the `set` subcommand instead of `add`"));
        }
        let mut object = Value::Map(vec![("name".to_owned(), name.into())]);
        if kind == POOL && settings.iter().all(|setting| setting.key_path[0] != "discovery") {
            list_mut(&mut object, "real_servers");
        }
        settings.iter().try_for_each(|setting| setting.apply_to(&mut object))?;
        objects.push(object);
        Ok(())
    })
}

fn set_fleet_fields(document: &Document, settings: &[Setting]) -> Result<Document, Failure> {
    let mut tree = document::encode(document);
    let fleet = entry_mut(&mut tree, "fleet");
    // The delay is valid only with `failback: delayed`, and is present even if the operator has never set it.
    let ends_delay = |it: &Setting| it.is_for("failback") && it.value() != Some(&"delayed".into());
    if settings.iter().any(ends_delay) {
        Setting { value: None, ..Setting::new("failback_delay", Value::Null) }.apply_to(fleet)?;
    }
    settings.iter().try_for_each(|setting| setting.apply_to(fleet))?;
    document::decode(&tree).map_err(|faults| Failure::from_faults("the changed document", &faults))
}

fn set_object_fields(
    document: &Document,
    kind: ObjectKind,
    name: &str,
    settings: &[Setting],
) -> Result<Document, Failure> {
    with_changed_list(document, kind, |objects| {
        let index = find_object_index(objects, kind, name)?;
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
    })
}

fn remove_object(document: &Document, kind: ObjectKind, name: &str) -> Result<Document, Failure> {
    with_changed_list(document, kind, |objects| {
        let index = find_object_index(objects, kind, name)?;
        objects.remove(index);
        Ok(())
    })
}

/// Replaces objects of the same name with those in `file`, and appends the others.
fn merge_objects(document: &Document, file: &Value, name: &str) -> Result<Document, Failure> {
    let file_error = |message: String| Failure::new(Exit::Failed, format!("{name}: {message}"));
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
    let merged = document::decode(&tree).map_err(|faults| Failure::from_faults(name, &faults))?;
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
    kind: ObjectKind,
    change: impl FnOnce(&mut Vec<Value>) -> Result<(), Failure>,
) -> Result<Document, Failure> {
    let mut tree = document::encode(document);
    change(list_mut(&mut tree, kind.list_key))?;
    document::decode(&tree).map_err(|faults| Failure::from_faults("the changed document", &faults))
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
mod tests {
    use lvsmesh_core::model::{Pool, RealServer, Service, Vip};

    use super::*;

    fn sample_document() -> Document {
        let address = |last| [192, 0, 2, last].into();
        let mut document = Document {
            vips: vec![Vip::new("web", "eth0", 51, vec![address(100)])],
            pools: vec![Pool::new("web", vec![RealServer::new(address(3), 80, 1)])],
            services: vec![Service::new("web", "web", 80, "web")],
            ..Document::default()
        };
        document.fleet.name = "blue".into();
        document
    }

    fn parse_settings(arguments: &[&str]) -> Vec<Setting> {
        arguments.iter().map(|arguments| parse_setting(arguments).unwrap()).collect()
    }

    #[test]
    fn add_set_and_remove_edit_the_named_object_or_reject_invalid_input() {
        let before = sample_document();
        let keys = parse_settings(&["vip=web", "port=81", "protocol=tcp", "pool=other"]);
        let missing = add_object(&before, SERVICE, "more", &keys).unwrap_err();
        assert!(missing.details[0].contains("other"), "{:?}", missing.details);
        let keys = parse_settings(&["vip=web", "protocol=tcp", "pool=web", "port=80"]);
        assert!(add_object(&before, SERVICE, "web", &keys).is_err(), "it is there");

        let set_keys = parse_settings(&["scheduler=rr", "persistence=50s"]);
        let after = set_object_fields(&before, SERVICE, "web", &set_keys).unwrap();
        let changes = document::changes(&before, &after);
        assert_eq!(changes.len(), 1);
        assert!(changes[0].contains("scheduler wlc -> rr"), "{changes:?}");
        let reverted = set_object_fields(
            &after,
            SERVICE,
            "web",
            &parse_settings(&["scheduler=", "persistence="]),
        );
        assert_eq!(reverted.unwrap(), before);

        assert!(remove_object(&before, SERVICE, "web").unwrap().services.is_empty());
        assert!(remove_object(&before, VIP, "web").is_err(), "a service needs it");
        let unknown = remove_object(&before, VIP, "wbe").unwrap_err();
        assert_eq!(unknown.exit_code, Exit::NotFound);
        let keys = parse_settings(&["addresses=[192.0.2.101]", "interface=eth1", "vrrp.vrid=52"]);
        assert_eq!(add_object(&before, VIP, "mail", &keys).unwrap().vips[1].vrrp.vrid, 52);
        for invalid in ["scheduler", "=rr", "a..b=1"] {
            assert!(parse_setting(invalid).is_err(), "{invalid}");
        }
        assert!(
            set_object_fields(&before, SERVICE, "web", &parse_settings(&["name=other"])).is_err()
        );
    }

    #[test]
    fn vip_set_changes_failover_set_and_directors() {
        let mut before = sample_document();
        before.fleet.no_quorum = lvsmesh_core::model::NoQuorum::Auto;
        before.vips.push(Vip::new_routed("wide", vec![[198, 51, 100, 1].into()]));
        before.vips[1].routed.directors = vec!["a".into()];
        let set = |name: &str, arguments: &[&str]| {
            let after = set_object_fields(&before, VIP, name, &parse_settings(arguments)).unwrap();
            document::changes(&before, &after).concat()
        };
        assert_eq!(
            set("web", &["failover_set=db", "directors=[a, b]"]),
            "vips/web: failover_set default -> db; directors all -> [a, b]"
        );
        assert_eq!(set("wide", &["directors=[b]"]), "vips/wide: routed.directors [a] -> [b]");
        assert_eq!(set("wide", &["directors="]), "vips/wide: routed.directors [a] -> all");
    }

    #[test]
    fn fleet_set_turns_a_delayed_failback_off() {
        let set = |document: &Document, arguments: &[&str]| {
            set_fleet_fields(document, &parse_settings(arguments))
        };
        let delayed = set(&sample_document(), &["failback=delayed", "failback_delay=5m"]).unwrap();
        assert_eq!(set(&delayed, &["failback=never"]).unwrap(), sample_document());
        assert_eq!(set(&delayed, &["failback="]).unwrap(), sample_document());
        assert_eq!(set(&delayed, &["failback=delayed"]).unwrap(), delayed);
        assert!(set(&delayed, &["failback=never", "failback_delay=5m"]).is_err());
    }

    #[test]
    fn merged_file_may_contain_only_services_and_the_objects_they_use() {
        let before = sample_document();
        let merge_yaml = |text: &str| {
            let tree = text::yaml(&Text::decode(text.into()).unwrap()).unwrap();
            merge_objects(&before, &tree, "mail.yaml")
        };
        let after = merge_yaml(
            "pools: [{name: mail, real_servers: [{address: 192.0.2.4, port: 25}]}]\n\
             services: [{name: mail, vip: web, port: 25, protocol: tcp, pool: mail}]\n",
        )
        .unwrap();
        assert_eq!(
            document::changes(&before, &after),
            ["pools/mail: added", "services/mail: added"]
        );
        let unrelated_pool = "pools: [{name: web, real_servers: [{address: 192.0.2.4, port: 80}]}]";
        let failure = merge_yaml(unrelated_pool).unwrap_err();
        assert_eq!(failure.message, "mail.yaml: no service in this file uses pools/web");
        let failure = merge_yaml("fleet: {name: blue}").unwrap_err();
        assert!(failure.message.starts_with("mail.yaml: `fleet` is not allowed here"));
    }
}

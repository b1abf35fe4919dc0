//! Single services and VIP groups, changed by the document's own keys against the revision in force.

use std::path::Path;

use lvsmesh_common::text::{self, Text};
use lvsmesh_core::document::{self, Value};
use lvsmesh_core::model::{Document, tiers};

use super::get::{Desired, desired, named};
use super::submit_revision::{Change, ChangeOptions};
use crate::completion_argument_kinds::Names;
use crate::error::{Exit, Failure};
use crate::manifest;
use crate::options::Options;
use crate::output::Done;

/// Somebody else's change of another thing is no reason to give up: it is tried again on the new revision.
const ATTEMPTS: u32 = 5;

/// What may be changed alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Kind {
    /// Its list in the document.
    list: &'static str,
    /// For people.
    noun: &'static str,
}

pub(super) const SERVICE: Kind = Kind { list: "services", noun: "service" };
pub(super) const POOL: Kind = Kind { list: "pools", noun: "pool" };
pub(super) const VIP: Kind = Kind { list: "vips", noun: "VIP group" };

/// A new object.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Add {
    /// Name of the new object.
    name: String,

    #[command(flatten)]
    settings: Settings,
}

/// An object that is there.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Set {
    /// The name.
    #[arg(add = Names::Objects)]
    name: String,

    #[command(flatten)]
    settings: Settings,
}

/// An object that is to go.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Remove {
    /// The name.
    #[arg(add = Names::Objects)]
    name: String,

    #[command(flatten)]
    consent: ChangeOptions,
}

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Settings {
    /// Document keys, such as scheduler=rr, persistence=50s or 'addresses=[192.0.2.1]'. An empty value restores the default.
    #[arg(value_name = "KEY=VALUE", required = true, value_parser = setting, add = Names::Keys)]
    settings: Vec<Setting>,

    #[command(flatten)]
    consent: ChangeOptions,
}

/// One key with its new value.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Setting {
    given: String,
    path: Vec<String>,
    /// `None`: the default.
    value: Option<Value>,
}

pub(super) fn setting(given: &str) -> Result<Setting, String> {
    let wrong = || format!("invalid `{given}`: expected KEY=VALUE");
    let (key, value) = given.split_once('=').ok_or_else(wrong)?;
    let path: Vec<String> = key.split('.').map(ToOwned::to_owned).collect();
    if path.iter().any(String::is_empty) {
        return Err(wrong());
    }
    let value = match value {
        "" => None,
        value => {
            let text =
                Text::decode(value.as_bytes().to_vec()).map_err(|error| error.to_string())?;
            Some(text::yaml(&text).map_err(|fault| fault.format_for_file(key))?)
        }
    };
    Ok(Setting { given: given.to_owned(), path, value })
}

impl Add {
    pub(super) async fn run(self, kind: Kind, options: &Options) -> Result<Done, Failure> {
        let Self { name, settings: Settings { settings, consent } } = self;
        let what = format!("add {} {name}", kind.noun);
        submit(options, consent, &what, |document| add(document, kind, &name, &settings)).await
    }
}

impl Set {
    pub(super) async fn run(self, kind: Kind, options: &Options) -> Result<Done, Failure> {
        let Self { name, settings: Settings { settings, consent } } = self;
        change(kind, &name, &settings, consent, options).await
    }
}

impl Settings {
    /// Changes keys of `fleet`.
    pub(super) async fn apply_to_fleet(self, options: &Options) -> Result<Done, Failure> {
        let given: Vec<&str> = self.settings.iter().map(|setting| setting.given.as_str()).collect();
        let change = |document: &Document| {
            let mut tree = document::encode(document);
            self.settings.iter().try_for_each(|setting| setting.put(entry(&mut tree, "fleet")))?;
            document::decode(&tree)
                .map_err(|faults| Failure::faults("the changed document", &faults))
        };
        submit(options, self.consent, &format!("set {} of the fleet", given.join(" ")), change)
            .await
    }
}

/// Gives settings of an object other values.
pub(super) async fn change(
    kind: Kind,
    name: &str,
    settings: &[Setting],
    consent: ChangeOptions,
    options: &Options,
) -> Result<Done, Failure> {
    let given: Vec<&str> = settings.iter().map(|setting| setting.given.as_str()).collect();
    let what = format!("set {} of {} {name}", given.join(" "), kind.noun);
    submit(options, consent, &what, |document| set(document, kind, name, settings)).await
}

impl Remove {
    pub(super) async fn run(self, kind: Kind, options: &Options) -> Result<Done, Failure> {
        let Self { name, consent } = self;
        let what = format!("remove {} {name}", kind.noun);
        submit(options, consent, &what, |document| remove(document, kind, &name)).await
    }
}

/// Applies what a file says of services, and of the VIP groups and pools that they name.
pub(super) async fn merge_file(
    path: &Path,
    consent: ChangeOptions,
    options: &Options,
) -> Result<Done, Failure> {
    let (name, text) = manifest::text(path)?;
    let tree = text::yaml(&text)
        .map_err(|fault| Failure::new(Exit::Failed, fault.format_for_file(&name)))?;
    let what = format!("services of {name}");
    submit(options, consent, &what, |document| merge(document, &tree, &name)).await
}

/// Changes the document in force, and again if somebody else was faster.
pub(super) async fn submit(
    options: &Options,
    mut consent: ChangeOptions,
    what: &str,
    change: impl Fn(&Document) -> Result<Document, Failure>,
) -> Result<Done, Failure> {
    consent.check()?;
    if consent.message.is_empty() {
        consent.message = what.chars().take(200).collect();
    }
    let client = options.client()?;
    let mut attempt = 1;
    loop {
        let Desired { revision, document, .. } = desired(&client).await?;
        let (document, expected) = (change(&document)?, Some(revision));
        let change = Change { document, expected, consent: consent.clone() };
        match change.submit(&client, options.format()).await {
            Err(failure) if failure.exit == Exit::Conflict && attempt < ATTEMPTS => attempt += 1,
            ended => return ended,
        }
    }
}

fn add(
    document: &Document,
    kind: Kind,
    name: &str,
    settings: &[Setting],
) -> Result<Document, Failure> {
    changed(document, kind, |objects| {
        if objects.iter().any(|object| is_named(object, name)) {
            let message = format!("{} `{name}` already exists", kind.noun);
            return Err(Failure::new(Exit::Failed, message)
                .hint("change it with the `set` subcommand instead of `add`"));
        }
        let mut object = Value::Map(vec![("name".to_owned(), name.into())]);
        if kind == POOL && settings.iter().all(|setting| setting.path[0] != "discovery") {
            list_of(&mut object, "real_servers");
        }
        settings.iter().try_for_each(|setting| setting.put(&mut object))?;
        objects.push(object);
        Ok(())
    })
}

fn set(
    document: &Document,
    kind: Kind,
    name: &str,
    settings: &[Setting],
) -> Result<Document, Failure> {
    changed(document, kind, |objects| {
        let place = find(objects, kind, name)?;
        settings.iter().try_for_each(|setting| setting.put(&mut objects[place]))
    })
}

fn remove(document: &Document, kind: Kind, name: &str) -> Result<Document, Failure> {
    changed(document, kind, |objects| {
        let place = find(objects, kind, name)?;
        objects.remove(place);
        Ok(())
    })
}

/// Puts the file's objects in the place of those of their names, or behind the others.
fn merge(document: &Document, file: &Value, name: &str) -> Result<Document, Failure> {
    let refused = |message: String| Failure::new(Exit::Failed, format!("{name}: {message}"));
    let Value::Map(lists) = file else {
        return Err(refused(
            "the file is not an lvsmesh document: expected keys such as `services`".to_owned(),
        ));
    };
    let mut tree = document::encode(document);
    let mut given: Vec<(&str, &str)> = Vec::new();
    for (list, objects) in lists {
        let (true, Value::List(objects)) =
            (["vips", "pools", "services"].contains(&list.as_str()), objects)
        else {
            return Err(refused(format!(
                "`{list}` is not allowed here: a service file contains services, and the vips and pools that they use"
            )));
        };
        let known = list_of(&mut tree, list);
        for object in objects {
            let Some(own) = named(object) else {
                return Err(refused(format!("an entry of `{list}` has no name")));
            };
            given.push((list, own));
            match known.iter_mut().find(|known| is_named(known, own)) {
                Some(known) => *known = object.clone(),
                None => known.push(object.clone()),
            }
        }
    }
    let merged = document::decode(&tree).map_err(|faults| Failure::faults(name, &faults))?;
    let services = merged.services.iter().filter(|it| given.contains(&("services", &it.name)));
    let mut meant: Vec<(&str, &str)> = Vec::new();
    for service in services {
        meant.extend([("services", service.name.as_str()), ("vips", &service.vip)]);
        if let Some(pool) = merged.pool(&service.pool) {
            meant.extend(tiers(pool, |name| merged.pool(name)).map(|pool| ("pools", &*pool.name)));
        }
    }
    match given.iter().find(|one| !meant.contains(one)) {
        Some((list, own)) => Err(refused(format!("no service in this file uses {list}/{own}"))),
        None => Ok(merged),
    }
}

/// The document with one of its lists changed.
fn changed(
    document: &Document,
    kind: Kind,
    change: impl FnOnce(&mut Vec<Value>) -> Result<(), Failure>,
) -> Result<Document, Failure> {
    let mut tree = document::encode(document);
    change(list_of(&mut tree, kind.list))?;
    document::decode(&tree).map_err(|faults| Failure::faults("the changed document", &faults))
}

/// A list of the document, which is empty if it is not there.
fn list_of<'a>(tree: &'a mut Value, list: &str) -> &'a mut Vec<Value> {
    let found = entry(tree, list);
    if !matches!(found, Value::List(_)) {
        *found = Value::List(Vec::new());
    }
    let Value::List(objects) = found else { unreachable!("it is already a list") };
    objects
}

/// What stands at a key, made if it is not there. Whatever is no map becomes one.
fn entry<'a>(tree: &'a mut Value, key: &str) -> &'a mut Value {
    if !matches!(tree, Value::Map(_)) {
        *tree = Value::Map(Vec::new());
    }
    let Value::Map(entries) = tree else { unreachable!("it is already a map") };
    let place = entries.iter().position(|(known, _)| known == key).unwrap_or_else(|| {
        entries.push((key.to_owned(), Value::Null));
        entries.len() - 1
    });
    &mut entries[place].1
}

fn is_named(object: &Value, name: &str) -> bool {
    named(object) == Some(name)
}

fn find(objects: &[Value], kind: Kind, name: &str) -> Result<usize, Failure> {
    objects.iter().position(|object| is_named(object, name)).ok_or_else(|| {
        let names: Vec<&str> = objects.iter().filter_map(named).collect();
        let failure = Failure::new(Exit::NotFound, format!("{} `{name}` not found", kind.noun));
        if names.is_empty() {
            failure
        } else {
            failure.hint(format!("the document has {}", names.join(", ")))
        }
    })
}

impl Setting {
    fn put(&self, object: &mut Value) -> Result<(), Failure> {
        let Some((last, way)) = self.path.split_last() else { return Ok(()) };
        if way.is_empty() && last == "name" {
            return Err(Failure::usage(
                "objects cannot be renamed: add a new one, and remove this one",
            ));
        }
        let parent = way.iter().fold(object, |parent, key| entry(parent, key));
        match &self.value {
            Some(value) => *entry(parent, last) = value.clone(),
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

    fn document() -> Document {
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

    fn settings(given: &[&str]) -> Vec<Setting> {
        given.iter().map(|given| setting(given).unwrap()).collect()
    }

    #[test]
    fn one_object_is_added_changed_and_removed_by_the_documents_keys() {
        let before = document();
        let keys = settings(&["vip=web", "port=81", "protocol=tcp", "pool=other"]);
        let missing = add(&before, SERVICE, "more", &keys).unwrap_err();
        assert!(missing.details[0].contains("other"), "{:?}", missing.details);
        let keys = settings(&["vip=web", "protocol=tcp", "pool=web", "port=80"]);
        assert!(add(&before, SERVICE, "web", &keys).is_err(), "it is there");

        let set_keys = settings(&["scheduler=rr", "persistence=50s"]);
        let after = set(&before, SERVICE, "web", &set_keys).unwrap();
        let changes = document::changes(&before, &after);
        assert_eq!(changes.len(), 1);
        assert!(changes[0].contains("scheduler wlc -> rr"), "{changes:?}");
        let back = set(&after, SERVICE, "web", &settings(&["scheduler=", "persistence="]));
        assert_eq!(back.unwrap(), before);

        assert!(remove(&before, SERVICE, "web").unwrap().services.is_empty());
        assert!(remove(&before, VIP, "web").is_err(), "a service needs it");
        let unknown = remove(&before, VIP, "wbe").unwrap_err();
        assert_eq!(unknown.exit, Exit::NotFound);
        let keys = settings(&["addresses=[192.0.2.101]", "interface=eth1", "vrrp.vrid=52"]);
        assert_eq!(add(&before, VIP, "mail", &keys).unwrap().vips[1].vrrp.vrid, 52);
        for wrong in ["scheduler", "=rr", "a..b=1"] {
            assert!(setting(wrong).is_err(), "{wrong}");
        }
        assert!(set(&before, SERVICE, "web", &settings(&["name=other"])).is_err());
    }

    #[test]
    fn a_services_file_changes_that_service_and_what_it_names() {
        let before = document();
        let merged = |text: &str| {
            let tree = text::yaml(&Text::decode(text.into()).unwrap()).unwrap();
            merge(&before, &tree, "mail.yaml")
        };
        let after = merged(
            "pools: [{name: mail, real_servers: [{address: 192.0.2.4, port: 25}]}]\n\
             services: [{name: mail, vip: web, port: 25, protocol: tcp, pool: mail}]\n",
        )
        .unwrap();
        assert_eq!(
            document::changes(&before, &after),
            ["pools/mail: added", "services/mail: added"]
        );
        let stranger = "pools: [{name: web, real_servers: [{address: 192.0.2.4, port: 80}]}]";
        let refused = merged(stranger).unwrap_err();
        assert_eq!(refused.message, "mail.yaml: no service in this file uses pools/web");
        let refused = merged("fleet: {name: blue}").unwrap_err();
        assert!(refused.message.starts_with("mail.yaml: `fleet` is not allowed here"));
    }
}

//! Finds the keys in which two versions of an object differ, from the keys' declarations.

use std::collections::BTreeMap;

use super::draft::entry;
use super::{Object, Value, fleet_settings, pool, service, vip};
use crate::model::{Fleet, Pool, Service, Vip};

/// The changed keys by their path in the object, such as `vrrp.vrid`. Each has the names of its map and of itself.
pub(crate) type ChangedKeys = BTreeMap<String, (&'static str, &'static str)>;

pub(crate) fn of_fleet(old: &Fleet, new: &Fleet) -> ChangedKeys {
    compare(&fleet_settings::FLEET, fleet_settings::write, old, new)
}

pub(crate) fn of_group(old: &Vip, new: &Vip) -> ChangedKeys {
    compare(&vip::VIP, vip::write, old, new)
}

pub(crate) fn of_pool(old: &Pool, new: &Pool) -> ChangedKeys {
    compare(&pool::POOL, pool::write, old, new)
}

pub(crate) fn of_service(old: &Service, new: &Service) -> ChangedKeys {
    compare(&service::SERVICE, service::write, old, new)
}

fn compare<T: PartialEq>(object: &Object, write: fn(&T) -> Value, old: &T, new: &T) -> ChangedKeys {
    let mut changed = ChangedKeys::new();
    if old != new {
        compare_maps(object, "", &write(old), &write(new), &mut changed);
    }
    changed
}

/// A key whose value is a map, or a list of maps, counts as changed itself only if a map is added or removed.
fn compare_maps(
    object: &Object,
    prefix: &str,
    old: &Value,
    new: &Value,
    changed: &mut ChangedKeys,
) {
    for key in object.keys {
        let default = key.default_value();
        let old_value = entry(old, key.name).or(default.as_ref());
        let new_value = entry(new, key.name).or(default.as_ref());
        if old_value == new_value {
            continue;
        }
        let path = format!("{prefix}{}", key.name);
        let Some(nested) = key.kind.object() else {
            changed.insert(path, (object.name, key.name));
            continue;
        };
        let nested_prefix = format!("{path}.");
        let old_maps = maps_by_identity(nested, old_value);
        let new_maps = maps_by_identity(nested, new_value);
        if !old_maps.keys().eq(new_maps.keys()) {
            changed.insert(path, (object.name, key.name));
        }
        if key.max_items == 0 {
            // An omitted map has the defaults of its keys.
            let [old, new] = [old_value, new_value].map(|it| it.unwrap_or(&Value::Null));
            compare_maps(nested, &nested_prefix, old, new, changed);
            continue;
        }
        for (identity, old_map) in old_maps {
            if let Some(new_map) = new_maps.get(&identity).filter(|it| **it != old_map) {
                compare_maps(nested, &nested_prefix, old_map, new_map, changed);
            }
        }
    }
}

/// Identifies a real server by its address and port, and any other map by its position.
fn maps_by_identity<'a>(object: &Object, value: Option<&'a Value>) -> BTreeMap<String, &'a Value> {
    let maps = match value {
        // The text is `check: none`.
        None | Some(Value::Text(_)) => &[],
        Some(Value::List(items)) => items.as_slice(),
        Some(map) => std::slice::from_ref(map),
    };
    let identity = |position: usize, map: &Value| match object.name {
        "RealServer" => format!("{:?} {:?}", entry(map, "address"), entry(map, "port")),
        _ => position.to_string(),
    };
    maps.iter().enumerate().map(|(position, map)| (identity(position, map), map)).collect()
}

//! `interfaces`: maps the document's interface names to this machine's.

use lvsmesh_core::kernel_target::Interfaces;

use super::errors::{NameError, ValueError};
use super::toml_reader::parse_string;

/// `IFNAMSIZ` minus the NUL terminator.
const MAX_NAME_LEN: usize = 15;

pub(super) fn parse_interface_mapping(value: toml::Value) -> Result<Interfaces, ValueError> {
    let toml::Value::Table(table) = value else {
        return Err(ValueError::wrong_type("names such as { eth0 = \"ens5\" }", &value));
    };
    let parse_entry = |(key, value): (String, toml::Value)| {
        let local = parse_string(value).map_err(|cause| ValueError::InInterfaceEntry {
            key: key.clone(),
            cause: Box::new(cause),
        })?;
        Ok((validate_interface_name(key)?, validate_interface_name(local)?))
    };
    table.into_iter().map(parse_entry).collect::<Result<_, _>>().map(Interfaces)
}

fn validate_interface_name(name: String) -> Result<String, NameError> {
    let is_legal = |c: char| !(c == '/' || c == ':' || c.is_whitespace() || c.is_control());
    let is_reserved = matches!(name.as_str(), "." | ".." | "all" | "default" | "lo");
    if (1..=MAX_NAME_LEN).contains(&name.len()) && name.chars().all(is_legal) && !is_reserved {
        return Ok(name);
    }
    Err(NameError::Interface { name, max_len: MAX_NAME_LEN })
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn interface_mapping_is_parsed_only_if_its_names_are_valid() {
        let read = |line: &str| {
            let text = format!(
                "name = 'a'\nroles = ['director']\naddresses = ['192.0.2.1']\ninterfaces = {line}"
            );
            Config::read(&text)
                .map(|config| config.interfaces)
                .map_err(|faults| faults[0].message.clone())
        };
        let names = read("{ eth0 = 'ens5', 'eth1.5' = 'vlan5' }").unwrap();
        assert_eq!(
            ["eth0", "eth1.5", "eth2"].map(|name| names.local(name)),
            ["ens5", "vlan5", "eth2"]
        );
        assert!(read("{ eth0 = '../all' }").unwrap_err().contains("invalid interface name"));
        assert!(read("{ eth1.5 = 'vlan5' }").unwrap_err().contains("quote a name with a dot"));
        assert!(read("'ens5'").unwrap_err().contains("expected names"));
    }
}

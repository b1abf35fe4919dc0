//! `lvsctl vip add`, which also takes plain addresses, and finds their interface.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use lvsmesh_core::document::Value;
use lvsmesh_proto::v1::DirectorSubnet;

use crate::command::changes::submit_revision::ChangeOptions;
use crate::command::objects::edit_object_fields::{
    Setting, VIP, add_object, parse_setting, submit_edit,
};
use crate::completion_argument_kinds::Names;
use crate::error::Failure;
use crate::options::Options;
use crate::output::{Outcome, print_stderr};

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Add {
    /// Name of the new object.
    name: String,

    /// Addresses, and document keys such as vrrp.vrid=51. Without `interface=`, a plain address selects the directors'
    /// interface that has its subnet.
    #[arg(value_name = "ADDRESS|KEY=VALUE", required = true, value_parser = parse_argument, add = Names::DocumentKeys)]
    settings: Vec<Argument>,

    #[command(flatten)]
    change_options: ChangeOptions,
}

#[derive(Clone, Debug)]
enum Argument {
    /// An address, and its text, which may have a prefix length.
    Address(IpAddr, String),
    Setting(Setting),
}

fn parse_argument(text: &str) -> Result<Argument, String> {
    if text.contains('=') {
        return parse_setting(text).map(Argument::Setting);
    }
    let address = text.parse().ok().or_else(|| text.parse::<IpNet>().ok().map(|it| it.addr()));
    let address =
        address.ok_or_else(|| format!("invalid `{text}`: expected an IP address or KEY=VALUE"))?;
    Ok(Argument::Address(address, text.to_owned()))
}

impl Add {
    pub(super) async fn run(self, options: &Options) -> Result<Outcome, Failure> {
        let (mut addresses, mut texts, mut settings) = (Vec::new(), Vec::new(), Vec::new());
        for argument in self.settings {
            match argument {
                Argument::Address(address, text) => {
                    addresses.push(address);
                    texts.push(text.as_str().into());
                }
                Argument::Setting(setting) => settings.push(setting),
            }
        }
        let is_routed =
            settings.iter().any(|it| it.is_for("attach") && it.value() == Some(&"routed".into()));
        let lacks_vrid = !is_routed && !settings.iter().any(|it| it.is_for("vrrp"));
        if !addresses.is_empty() {
            let has = |key| settings.iter().any(|it| it.is_for(key));
            if has("addresses") {
                return Err(Failure::usage(
                    "give either plain addresses or `addresses=`, not both",
                ));
            }
            if !has("interface") && !is_routed {
                let interface = find_interface(options, &addresses).await?;
                settings.push(Setting::new("interface", interface.as_str().into()));
            }
            settings.push(Setting::new("addresses", Value::List(texts)));
        }
        let description = format!("add VIP group {}", self.name);
        let vrid_hint =
            "add vrrp.vrid=N, with a number from 1 to 255 that is unused on that network";
        submit_edit(options, self.change_options, &description, |document, version| {
            add_object(document, version, VIP, &self.name, &settings).map_err(|failure| {
                match lacks_vrid && failure.hint.is_none() {
                    true => failure.with_hint(vrid_hint),
                    false => failure,
                }
            })
        })
        .await
    }
}

/// Asks the fleet for its subnets, and prints which interface has that of `addresses`.
async fn find_interface(options: &Options, addresses: &[IpAddr]) -> Result<String, Failure> {
    let status = options.client()?.fetch_status().await?;
    let (interface, description) = choose_interface(&status.subnets, addresses)?;
    print_stderr(&format!("using interface {description}"));
    Ok(interface)
}

/// Returns the only interface that has the subnet of one of `addresses`, and a description of it.
fn choose_interface(
    subnets: &[DirectorSubnet],
    addresses: &[IpAddr],
) -> Result<(String, String), Failure> {
    let has_address = |it: &&DirectorSubnet| {
        it.subnet
            .parse::<IpNet>()
            .is_ok_and(|subnet| addresses.iter().any(|address| subnet.contains(address)))
    };
    let matching = describe_interfaces(subnets.iter().filter(has_address));
    let list = |found: BTreeMap<&str, String>| found.into_values().collect::<Vec<_>>();
    let addresses = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match (matching.first_key_value(), matching.len()) {
        (Some((interface, description)), 1) => Ok(((*interface).to_owned(), description.clone())),
        (None, _) => {
            let failure =
                Failure::failed(format!("no director is known to be in the subnet of {addresses}"));
            Err(failure
                .with_details(list(describe_interfaces(subnets.iter())))
                .with_hint("check the address, or add interface=NAME"))
        }
        (Some(_), _) => {
            let failure =
                Failure::failed(format!("several interfaces have the subnet of {addresses}"));
            Err(failure.with_details(list(matching)).with_hint(
                "add interface=NAME; if the directors' interfaces have different names, also set `interfaces` \
                 at the top of agent.toml",
            ))
        }
    }
}

/// Returns a line such as `eth0 (192.0.2.0/24 on lvs-1, lvs-2)` for each interface.
fn describe_interfaces<'a>(
    subnets: impl Iterator<Item = &'a DirectorSubnet>,
) -> BTreeMap<&'a str, String> {
    let mut interfaces = BTreeMap::<&str, [BTreeSet<&str>; 2]>::new();
    for DirectorSubnet { director, interface, subnet } in subnets {
        let [subnets, directors] = interfaces.entry(interface).or_default();
        subnets.insert(subnet);
        directors.insert(director);
    }
    let lines = interfaces.into_iter().map(|(interface, lists)| {
        let [subnets, directors] = lists.map(|it| Vec::from_iter(it).join(", "));
        (interface, format!("{interface} ({subnets} on {directors})"))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_is_chosen_only_if_exactly_one_has_the_subnet() {
        let subnets = [
            ("a", "eth0", "192.0.2.0/24"),
            ("b", "eth0", "192.0.2.0/24"),
            ("a", "eth1", "2001:db8::/64"),
            ("b", "ens5", "2001:db8::/64"),
        ];
        let subnets = subnets.map(|(director, interface, subnet)| DirectorSubnet {
            director: director.into(),
            interface: interface.into(),
            subnet: subnet.into(),
        });
        let choose = |addresses: &str| {
            let addresses: Vec<IpAddr> =
                addresses.split(' ').map(|it| it.parse().unwrap()).collect();
            choose_interface(&subnets, &addresses)
                .map_or_else(|it| it.render(), |(_, description)| description)
        };
        assert_eq!(choose("192.0.2.100 203.0.113.1"), "eth0 (192.0.2.0/24 on a, b)");
        let none = choose("192.0.3.100");
        assert!(
            none.contains("no director is known") && none.contains("eth0 (192.0.2.0/24"),
            "{none}"
        );
        let several = choose("2001:db8::100");
        assert!(
            several.contains("ens5 (2001:db8::/64 on b)") && !several.contains("eth0"),
            "{several}"
        );
    }
}

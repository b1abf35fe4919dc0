//! Parses the output of `ipvsadm -S` and `lvsctl ipvs save` into services and their destinations.
//!
//! Only `-A` and `-a` are accepted, because a saved table has no other commands. Host names, and port names that are
//! not well known, are rejected because they resolve differently on different machines.

pub mod listing;
pub(crate) mod normalize;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::str::SplitAsciiWhitespace;

use lvsmesh_core::kernel_diff::ServiceSpec;
use lvsmesh_proto::v1::{IpvsDestination, IpvsService};

use normalize::Rule;

#[cfg(test)]
mod tests;

/// Timeout in seconds for `-p` without a value, as in ipvsadm 1.31.
const DEFAULT_PERSISTENCE_SECS: u32 = 360;
/// Maximum weight or persistence timeout: the kernel's limit for weights. ipvsadm allows only 65535 and 31 days.
const MAX_WEIGHT_OR_TIMEOUT: u32 = i32::MAX.cast_unsigned();

/// Parses an IPVS table saved as ipvsadm rules (`ipvsadm -Sn`).
///
/// # Errors
///
/// Returns all errors, each in the form `line 3: …`.
pub fn read(text: &str) -> Result<Vec<IpvsService>, Vec<String>> {
    let (mut rules, mut faults) = (Rules::default(), Vec::new());
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if !line.is_empty()
            && !line.starts_with('#')
            && let Err(fault) = match normalize::rule(line) {
                Rule::Command(line) => rules.add(&line),
                Rule::Clear => Err("only -A and -a can be restored, not `-C`".to_owned()),
                Rule::Named(fault) => Err(fault),
            }
        {
            faults.push(format!("line {number}: {fault}"));
        }
    }
    if faults.is_empty() { Ok(rules.services) } else { Err(faults) }
}

/// Parses the options that identify a service, such as `-t 192.0.2.1:80` or `-f 8 -6`.
pub fn parse_service_selector(text: &str) -> Result<IpvsService, String> {
    let options = Options::parse(text.split_ascii_whitespace())?;
    options.allow_only(&SELECTOR_OPTIONS)?;
    parse_selector_options(&options)
}

/// Accumulates services from ipvsadm rules, one line at a time.
#[derive(Debug, Default)]
pub struct Rules {
    pub services: Vec<IpvsService>,
    service_indexes: BTreeMap<ServiceIdentity, usize>,
    /// The service index, address and port of each real server.
    destination_keys: BTreeSet<(usize, String, u32)>,
}

/// Protocol, address, port, fwmark, and whether the service is IPv6.
type ServiceIdentity = (u32, String, u32, u32, bool);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Added {
    Service,
    /// A real server, added to the service at this index.
    Server(usize),
}

impl Rules {
    /// Parses one `-A` or `-a` rule and adds its service or real server.
    pub fn add(&mut self, line: &str) -> Result<Added, String> {
        let mut words = line.split_ascii_whitespace();
        match words.next().unwrap_or_default() {
            "-A" | "--add-service" => {
                let service = parse_service(&Options::parse(words)?)?;
                let index = self.services.len();
                if *self.service_indexes.entry(service_identity(&service)).or_insert(index) != index
                {
                    return Err(DUPLICATE_SERVICE.to_owned());
                }
                self.services.push(service);
                Ok(Added::Service)
            }
            "-a" | "--add-server" => {
                let options = Options::parse(words)?;
                let selector = parse_selector_options(&options)?;
                let &index = self
                    .service_indexes
                    .get(&service_identity(&selector))
                    .ok_or("its service has not been added")?;
                let service = &mut self.services[index];
                let destination = parse_destination(&options, service)?;
                let key = (index, destination.address.clone(), destination.port);
                if !self.destination_keys.insert(key) {
                    return Err("this real server was already added to the service".to_owned());
                }
                service.destinations.push(destination);
                Ok(Added::Server(index))
            }
            other => Err(format!("only -A and -a can be restored, not `{other}`")),
        }
    }
}

/// The error for a rule that repeats a service.
pub(crate) const DUPLICATE_SERVICE: &str = "this service was already added";

fn service_identity(service: &IpvsService) -> ServiceIdentity {
    (service.protocol, service.address.clone(), service.port, service.mark, service.ipv6)
}

/// The supported options: long name, short name, and whether a value follows.
const OPTIONS: [(&str, &str, OptionValue); 23] = [
    ("--tcp-service", "-t", OptionValue::Required),
    ("--udp-service", "-u", OptionValue::Required),
    ("--sctp-service", "", OptionValue::Required),
    ("--fwmark-service", "-f", OptionValue::Required),
    ("--ipv6", "-6", OptionValue::None),
    ("--scheduler", "-s", OptionValue::Required),
    ("--persistent", "-p", OptionValue::OptionalNumber),
    ("--netmask", "-M", OptionValue::Required),
    ("--pe", "", OptionValue::Required),
    ("--sched-flags", "-b", OptionValue::Required),
    ("--ops", "-o", OptionValue::None),
    ("--real-server", "-r", OptionValue::Required),
    ("--gatewaying", "-g", OptionValue::None),
    ("--ipip", "-i", OptionValue::None),
    ("--masquerading", "-m", OptionValue::None),
    ("--weight", "-w", OptionValue::Required),
    ("--u-threshold", "-x", OptionValue::Required),
    ("--l-threshold", "-y", OptionValue::Required),
    ("--tun-type", "", OptionValue::Required),
    ("--tun-port", "", OptionValue::Required),
    ("--tun-nocsum", "", OptionValue::None),
    ("--tun-csum", "", OptionValue::None),
    ("--tun-remcsum", "", OptionValue::None),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum OptionValue {
    None,
    Required,
    /// The next word is the value only if it is a number.
    OptionalNumber,
}

/// The options of a line, by their long names.
struct Options(Vec<(&'static str, String)>);

impl Options {
    fn parse(words: SplitAsciiWhitespace<'_>) -> Result<Self, String> {
        let mut words = words.peekable();
        let mut options = Self(Vec::new());
        while let Some(word) = words.next() {
            let (name, inline_value) = match word.split_once('=') {
                Some((name, value)) if name.starts_with("--") => (name, Some(value)),
                Some(_) | None => (word, None),
            };
            let definition = OPTIONS
                .iter()
                .find(|(long, short, _)| *long == name || (!short.is_empty() && *short == name));
            let &(long, _, value) = definition.ok_or_else(|| format!("unknown option `{word}`"))?;
            let value = match (value, inline_value) {
                (OptionValue::None, None) => "",
                (OptionValue::None, Some(_)) => return Err(format!("{long} takes no value")),
                (OptionValue::Required | OptionValue::OptionalNumber, Some(value)) => value,
                (OptionValue::Required, None) => {
                    words.next().ok_or_else(|| format!("{word} needs a value"))?
                }
                (OptionValue::OptionalNumber, None) => words
                    .next_if(|word| word.bytes().all(|byte| byte.is_ascii_digit()))
                    .unwrap_or_default(),
            };
            if options.get(long).is_some() {
                return Err(format!("{long} is given twice"));
            }
            options.0.push((long, value.to_owned()));
        }
        Ok(options)
    }

    fn get(&self, long: &str) -> Option<&str> {
        self.0.iter().find(|(name, _)| *name == long).map(|(_, value)| value.as_str())
    }

    fn has(&self, long: &str) -> bool {
        self.get(long).is_some()
    }

    fn get_number(&self, long: &str, min: u32, max: u32) -> Result<Option<u32>, String> {
        let Some(text) = self.get(long) else { return Ok(None) };
        match text.parse() {
            Ok(number) if (min..=max).contains(&number) => Ok(Some(number)),
            Ok(_) | Err(_) => Err(format!("{long}: `{text}` is not a number from {min} to {max}")),
        }
    }

    /// Returns an error if an option is not in `allowed`.
    fn allow_only(&self, allowed: &[&str]) -> Result<(), String> {
        match self.0.iter().find(|(name, _)| !allowed.contains(name)) {
            Some((name, _)) => Err(format!("{name} is not valid in this command")),
            None => Ok(()),
        }
    }
}

const SELECTOR_OPTIONS: [&str; 5] =
    ["--tcp-service", "--udp-service", "--sctp-service", "--fwmark-service", "--ipv6"];

fn parse_selector_options(options: &Options) -> Result<IpvsService, String> {
    let mut given = SELECTOR_OPTIONS[..4].iter().filter(|name| options.has(name));
    let (Some(&kind), None) = (given.next(), given.next()) else {
        return Err("specify the service with one of -t, -u, --sctp-service and -f".to_owned());
    };
    if kind == "--fwmark-service" {
        let mark = options.get_number(kind, 1, u32::MAX)?.unwrap_or_default();
        return Ok(IpvsService { mark, ipv6: options.has("--ipv6"), ..IpvsService::default() });
    }
    if options.has("--ipv6") {
        return Err("-6 is only valid with a firewall mark".to_owned());
    }
    let text = options.get(kind).unwrap_or_default();
    let (address, port) = parse_endpoint(text)?;
    Ok(IpvsService {
        protocol: match kind {
            "--udp-service" => 17,
            "--sctp-service" => 132,
            _ => 6,
        },
        address: address.to_string(),
        port: u32::from(port.ok_or_else(|| format!("`{text}` has no port"))?),
        ipv6: address.is_ipv6(),
        ..IpvsService::default()
    })
}

fn parse_service(options: &Options) -> Result<IpvsService, String> {
    let service = parse_selector_options(options)?;
    let service_options =
        ["--scheduler", "--persistent", "--netmask", "--pe", "--sched-flags", "--ops"];
    options.allow_only(&[&SELECTOR_OPTIONS[..], &service_options].concat())?;
    let scheduler = options.get("--scheduler").unwrap_or("wlc").to_owned();
    let mut flags = 0;
    for name in options.get("--sched-flags").iter().flat_map(|names| names.split(',')) {
        flags |= parse_scheduler_flag(&scheduler, name)?;
    }
    let timeout = match options.get("--persistent") {
        None => None,
        Some("") => Some(DEFAULT_PERSISTENCE_SECS),
        Some(_) => options.get_number("--persistent", 1, MAX_WEIGHT_OR_TIMEOUT)?,
    };
    if timeout.is_some() {
        flags |= ServiceSpec::PERSISTENT;
    }
    if options.has("--ops") {
        flags |= ServiceSpec::ONE_PACKET;
    }
    Ok(IpvsService {
        flags,
        timeout: timeout.unwrap_or_default(),
        netmask: parse_netmask(options, service.ipv6)?,
        engine: options.get("--pe").unwrap_or_default().to_owned(),
        scheduler,
        ..service
    })
}

fn parse_netmask(options: &Options, ipv6: bool) -> Result<u32, String> {
    if ipv6 {
        return Ok(options.get_number("--netmask", 1, 128)?.unwrap_or(128));
    }
    let Some(text) = options.get("--netmask") else { return Ok(u32::MAX) };
    let mask: Result<Ipv4Addr, _> = text.parse();
    mask.map(Ipv4Addr::to_bits)
        .map_err(|_| format!("--netmask: `{text}` is not a mask such as 255.255.255.0"))
}

fn parse_scheduler_flag(scheduler: &str, name: &str) -> Result<u32, String> {
    let flag_names = match scheduler {
        "sh" => ["sh-fallback", "sh-port"],
        "mh" => ["mh-fallback", "mh-port"],
        _ => ["flag-1", "flag-2"],
    };
    match name {
        "flag-1" => Ok(0x8),
        "flag-2" => Ok(0x10),
        "flag-3" => Ok(0x20),
        name if name == flag_names[0] => Ok(0x8),
        name if name == flag_names[1] => Ok(0x10),
        name => Err(format!("--sched-flags: scheduler `{scheduler}` has no flag `{name}`")),
    }
}

fn parse_destination(options: &Options, service: &IpvsService) -> Result<IpvsDestination, String> {
    #[rustfmt::skip]
    let destination_options = [
        "--real-server", "--gatewaying", "--ipip", "--masquerading", "--weight", "--u-threshold", "--l-threshold",
        "--tun-type", "--tun-port", "--tun-nocsum", "--tun-csum", "--tun-remcsum",
    ];
    options.allow_only(&[&SELECTOR_OPTIONS[..], &destination_options].concat())?;
    let text = options.get("--real-server").ok_or("specify the real server with -r")?;
    let (address, port) = parse_endpoint(text)?;
    let methods = [("--masquerading", 0), ("--ipip", 2), ("--gatewaying", 3)];
    let mut given = methods.iter().filter(|(name, _)| options.has(name));
    let method = match (given.next(), given.next()) {
        (None, _) => 3,
        (Some((_, method)), None) => *method,
        (Some(_), Some(_)) => return Err("-g, -i and -m are mutually exclusive".to_owned()),
    };
    if method != 2 && address.is_ipv6() != service.ipv6 {
        return Err(
            "only a tunnel (-i) can reach a real server of another address family".to_owned()
        );
    }
    let (tunnel_type, tunnel_port, tunnel_flags) = parse_tunnel_options(options, method == 2)?;
    Ok(IpvsDestination {
        address: address.to_string(),
        port: port.map_or(service.port, u32::from),
        method,
        weight: options.get_number("--weight", 0, MAX_WEIGHT_OR_TIMEOUT)?.unwrap_or(1),
        upper_threshold: options.get_number("--u-threshold", 0, u32::MAX)?.unwrap_or_default(),
        lower_threshold: options.get_number("--l-threshold", 0, u32::MAX)?.unwrap_or_default(),
        tunnel_type,
        tunnel_port,
        tunnel_flags,
        ..IpvsDestination::default()
    })
}

/// Parses the `--tun-…` options into the tunnel type, port and flags.
fn parse_tunnel_options(options: &Options, is_tunnel: bool) -> Result<(u32, u32, u32), String> {
    let checksums = [("--tun-nocsum", 0), ("--tun-csum", 1), ("--tun-remcsum", 2)];
    let mut given = checksums.iter().filter(|(name, _)| options.has(name));
    let checksum = match (given.next(), given.next()) {
        (checksum, None) => checksum.copied(),
        (_, Some(_)) => return Err("the --tun-…csum options are mutually exclusive".to_owned()),
    };
    let port = options.get_number("--tun-port", 1, 65_535)?;
    let name = options.get("--tun-type");
    if !is_tunnel {
        return match (name, port, checksum) {
            (None, None, None) => Ok((0, 0, 0)),
            _ => Err("the --tun-… options need -i".to_owned()),
        };
    }
    let flags = checksum.map_or(0, |(_, flags)| flags);
    match (name.unwrap_or("ipip"), port) {
        ("ipip", None) if checksum.is_none() => Ok((0, 0, 0)),
        ("ipip", _) => Err("an ipip tunnel has neither port nor checksum".to_owned()),
        ("gue", Some(port)) => Ok((1, port, flags)),
        ("gue", None) => Err("a gue tunnel needs --tun-port".to_owned()),
        ("gre", None) if flags != 2 => Ok((2, 0, flags)),
        ("gre", _) => Err("a gre tunnel has neither port nor remote checksum".to_owned()),
        (other, _) => Err(format!("invalid --tun-type `{other}`: expected ipip, gue or gre")),
    }
}

/// Parses `192.0.2.1:80`, `192.0.2.1` or `[2001:db8::1]:80`.
fn parse_endpoint(text: &str) -> Result<(IpAddr, Option<u16>), String> {
    let invalid = || {
        format!("invalid `{text}`: expected ADDRESS:PORT, such as 192.0.2.1:80 or [2001:db8::1]:80")
    };
    let (address, port) = match text.strip_prefix('[') {
        Some(rest) => {
            let (address, rest) = rest.split_once(']').ok_or_else(invalid)?;
            let port = match rest.strip_prefix(':') {
                Some(port) => Some(port),
                None if rest.is_empty() => None,
                None => return Err(invalid()),
            };
            (address.parse().map(IpAddr::V6).map_err(|_| invalid())?, port)
        }
        None => {
            let (address, port) = match text.split_once(':') {
                Some((address, port)) => (address, Some(port)),
                None => (text, None),
            };
            (address.parse().map(IpAddr::V4).map_err(|_| invalid())?, port)
        }
    };
    let port = port.map(str::parse).transpose().map_err(|_| invalid())?;
    Ok((address, port))
}

//! Sets firewall marks with the `nft` program (Debian: `nftables`). They are in one table, which lvsmesh reads as JSON
//! (libnftables-json(5)) and replaces in one transaction (nft(8), "Atomic rule replacement").
//!
//! `nft` is used instead of netlink because the kernel stores rules as bytecode, which `nft` compiles and decompiles,
//! and because marks change rarely. It runs in the network namespace of the thread that starts it.

pub(crate) mod conntrack;
pub(crate) mod copy_guard;
pub(crate) mod exclusion;
pub(crate) mod ruleset;
pub(crate) mod table_watch;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::process::{Output, Stdio};

use lvsmesh_core::kernel_diff::firewall_marks::{MarkRule, Marks, ObservedMarks, TABLE};
use lvsmesh_core::model::{PortRange, Protocol};
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::TIMEOUT;
use crate::error::KernelError;

const PROGRAM: &str = "nft";
const CHAIN: &str = "prerouting";
/// `NF_IP_PRI_MANGLE` (include/uapi/linux/netfilter_ipv4.h).
const PRIORITY: i64 = -150;

/// Reads lvsmesh's nftables table of firewall mark rules.
pub(crate) async fn read_mark_table() -> Result<ObservedMarks, KernelError> {
    Ok(match list_table(TABLE).await? {
        Listing::Unable(reason) => ObservedMarks::Unable(reason),
        Listing::Absent => ObservedMarks::Absent,
        Listing::Present(json) => ObservedMarks::Present { rules: parse_rules(&json) },
    })
}

enum Listing {
    /// The table cannot be read. Contains a one-line reason.
    Unable(String),
    Absent,
    Present(Value),
}

/// Lists a table of the `inet` family as JSON.
async fn list_table(table: &str) -> Result<Listing, KernelError> {
    const OPERATION: &str = "read nftables table";

    let maybe_output =
        run_nft(OPERATION, table, &["--json", "list", "table", "inet", table], "").await?;
    let Some(output) = maybe_output else {
        return Ok(Listing::Unable(not_installed_message()));
    };
    if !output.status.success() {
        let message = first_error_line(&output);
        // The message that `nft` prints for ENOENT.
        return Ok(match message.contains("No such file or directory") {
            true => Listing::Absent,
            false => Listing::Unable(format!("nft: {message}")),
        });
    }
    serde_json::from_slice(&output.stdout).map(Listing::Present).map_err(|error| {
        let (object, detail) = (format!("inet {table}"), error.to_string());
        KernelError::Malformed { operation: OPERATION, object, detail }
    })
}

/// Lists a table of the `inet` family as text. Returns `None` if it does not exist or cannot be read.
async fn list_table_as_text(table: &str) -> Option<Vec<u8>> {
    let output = run_nft("read nftables table", table, &["list", "table", "inet", table], "").await;
    output.ok().flatten().filter(|it| it.status.success()).map(|it| it.stdout)
}

/// Renders the commands that delete a table of the `inet` family, whether or not it exists.
fn render_deletion(table: &str) -> String {
    format!("add table inet {table}\ndelete table inet {table}\n")
}

/// Replaces lvsmesh's nftables table with the rules for `marks`.
pub(crate) async fn replace_mark_table(marks: &Marks) -> Result<(), KernelError> {
    apply_script("set nftables table", TABLE, &render_script(marks)).await
}

pub(crate) async fn delete_mark_table() -> Result<(), KernelError> {
    apply_script("remove nftables table", TABLE, &format!("delete table inet {TABLE}\n")).await
}

async fn apply_script(
    operation: &'static str,
    table: &str,
    script: &str,
) -> Result<(), KernelError> {
    let object = format!("inet {table}");
    let program_error = |said| KernelError::Program { operation, object, program: PROGRAM, said };
    match run_nft(operation, table, &["--file", "-"], script).await? {
        Some(output) if output.status.success() => Ok(()),
        Some(output) => Err(program_error(first_error_line(&output))),
        None => Err(program_error(not_installed_message())),
    }
}

/// Runs `nft`. Returns `None` if it is not installed.
async fn run_nft(
    operation: &'static str,
    table: &str,
    arguments: &[&str],
    input: &str,
) -> Result<Option<Output>, KernelError> {
    let object = || format!("inet {table}");
    let io_error = |error: &std::io::Error| KernelError::from_io(operation, object(), error);
    let spawned = Command::new(PROGRAM)
        .args(arguments)
        .env("LC_ALL", "C")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn();
    let mut child = match spawned {
        Ok(child) => child,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error(&error)),
    };
    let pipe = child.stdin.take();
    let exchange = async {
        if let Some(mut pipe) = pipe {
            pipe.write_all(input.as_bytes()).await?;
        }
        child.wait_with_output().await
    };
    match tokio::time::timeout(TIMEOUT, exchange).await {
        Ok(Ok(output)) => Ok(Some(output)),
        Ok(Err(error)) => Err(io_error(&error)),
        Err(_) => Err(KernelError::timed_out(operation, object())),
    }
}

fn not_installed_message() -> String {
    "`nft` not found in PATH (Debian: install nftables)".to_owned()
}

/// Returns the first non-empty line of the program's stderr.
fn first_error_line(output: &Output) -> String {
    let text = String::from_utf8_lossy(&output.stderr);
    let line = text.lines().find(|line| !line.trim().is_empty()).unwrap_or("nothing");
    line.trim().trim_start_matches("Error: ").to_owned()
}

/// Renders a script that replaces the whole table, whether or not it exists.
fn render_script(marks: &Marks) -> String {
    let mut text =
        format!("add table inet {TABLE}\ndelete table inet {TABLE}\ntable inet {TABLE} {{\n");
    text.push_str(
        "  chain prerouting {\n    type filter hook prerouting priority mangle; policy accept;\n",
    );
    for MarkRule { mark, addresses, protocol, ports } in marks {
        let version = if addresses.iter().all(IpAddr::is_ipv6) { "ip6" } else { "ip" };
        let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        let ports: Vec<_> = ports.iter().map(ToString::to_string).collect();
        writeln!(
            text,
            "    {version} daddr {{ {} }} {} dport {{ {} }} meta mark set {mark}",
            addresses.join(", "),
            protocol.name(),
            ports.join(", ")
        )
        .expect("text takes everything");
    }
    text.push_str("  }\n}\n");
    text
}

/// Parses the table's JSON listing. Returns `None` unless it has only a chain and rules in the form that lvsmesh
/// writes.
fn parse_rules(json: &Value) -> Option<Marks> {
    let mut marks = Marks::new();
    for item in json["nftables"].as_array()? {
        let (kind, object) = item.as_object()?.iter().next()?;
        match kind.as_str() {
            "metainfo" => {}
            "table" if object["flags"].is_null() => {}
            "chain" => {
                let is_expected_chain = object["name"] == CHAIN
                    && object["type"] == "filter"
                    && object["hook"] == "prerouting"
                    && object["prio"] == PRIORITY
                    && object["policy"] == "accept";
                is_expected_chain.then_some(())?;
            }
            "rule" if object["chain"] == CHAIN && object["comment"].is_null() => {
                marks.insert(parse_rule(object["expr"].as_array()?)?);
            }
            _ => return None,
        }
    }
    Some(marks)
}

fn parse_rule(expressions: &[Value]) -> Option<MarkRule> {
    let [addresses, ports, mark] = expressions else { return None };
    let (version, field, addresses) = parse_match(addresses)?;
    if !matches!(version, "ip" | "ip6") || field != "daddr" {
        return None;
    }
    let addresses: Option<BTreeSet<IpAddr>> =
        addresses.iter().map(|address| address.as_str()?.parse().ok()).collect();
    let (protocol, field, ports) = parse_match(ports)?;
    let protocol = Protocol::named(protocol)?;
    if field != "dport" {
        return None;
    }
    let ports: Option<BTreeSet<PortRange>> = ports.into_iter().map(parse_port_range).collect();
    let mark = &mark["mangle"];
    if mark["key"]["meta"]["key"] != "mark" {
        return None;
    }
    let mark = u32::try_from(mark["value"].as_u64()?).ok()?;
    Some(MarkRule { mark, addresses: addresses?, protocol, ports: ports? })
}

/// Parses a match expression into its protocol, field and values.
fn parse_match(expression: &Value) -> Option<(&str, &str, Vec<&Value>)> {
    let expression = &expression["match"];
    if !matches!(expression["op"].as_str()?, "==" | "in") {
        return None;
    }
    let payload = &expression["left"]["payload"];
    let right = &expression["right"];
    let values = match right["set"].as_array() {
        Some(set) => set.iter().collect(),
        None => vec![right],
    };
    Some((payload["protocol"].as_str()?, payload["field"].as_str()?, values))
}

fn parse_port_range(value: &Value) -> Option<PortRange> {
    let port = |value: &Value| u16::try_from(value.as_u64()?).ok();
    match value["range"].as_array() {
        Some(range) => match range.as_slice() {
            [first, last] => Some(PortRange { first: port(first)?, last: port(last)? }),
            _ => None,
        },
        None => port(value).map(|port| PortRange { first: port, last: port }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_marks() -> Marks {
        let range = |first, last| PortRange { first, last };
        let rule = |mark, address: &str, protocol, ports: &[PortRange]| MarkRule {
            mark,
            addresses: [address.parse().unwrap()].into(),
            protocol,
            ports: ports.iter().copied().collect(),
        };
        Marks::from([
            rule(7, "192.0.2.1", Protocol::Tcp, &[range(80, 80), range(8000, 8099)]),
            rule(9, "2001:db8::1", Protocol::Udp, &[range(53, 53)]),
        ])
    }

    #[test]
    fn script_replaces_the_whole_table() {
        let expected = "\
add table inet lvsmesh
delete table inet lvsmesh
table inet lvsmesh {
  chain prerouting {
    type filter hook prerouting priority mangle; policy accept;
    ip daddr { 192.0.2.1 } tcp dport { 80, 8000-8099 } meta mark set 7
    ip6 daddr { 2001:db8::1 } udp dport { 53 } meta mark set 9
  }
}
";
        assert_eq!(render_script(&sample_marks()), expected);
    }

    /// The JSON that nft 1.0.6 prints for the table that `sample_marks` creates.
    const LISTING_JSON: &str = include_str!("nft/listed.json");

    #[test]
    fn json_listing_parses_to_the_written_rules() {
        let list: Value = serde_json::from_str(LISTING_JSON).unwrap();
        assert_eq!(parse_rules(&list), Some(sample_marks()));
    }

    #[test]
    fn externally_modified_table_is_not_recognised() {
        for (from, to) in [
            ("\"prio\": -150", "\"prio\": -100"),
            ("\"policy\": \"accept\"", "\"policy\": \"drop\""),
            ("\"daddr\"", "\"saddr\""),
            ("\"dport\"", "\"sport\""),
            ("\"op\": \"==\"", "\"op\": \"!=\""),
            ("\"key\": \"mark\"", "\"key\": \"priority\""),
            ("{\"mangle\"", "{\"counter\": null}, {\"mangle\""),
            ("{\"rule\"", "{\"set\": {}}, {\"rule\""),
        ] {
            assert!(LISTING_JSON.contains(from), "{from}");
            let list: Value = serde_json::from_str(&LISTING_JSON.replacen(from, to, 1)).unwrap();
            assert_eq!(parse_rules(&list), None, "{to}");
        }
    }
}

//! Lists the machine's firewall rules.

use std::process::Stdio;

use futures_util::future::join_all;
use tokio::process::Command;

use crate::TIMEOUT;

/// `nft` does not list the rules of legacy iptables, and not every build can print those of iptables-nft.
const LISTERS: [(&str, &[&str]); 3] = [
    (super::PROGRAM, &["--terse", "list", "ruleset"]),
    ("iptables-save", &[]),
    ("ip6tables-save", &[]),
];

/// Returns the output of `nft list ruleset`, `iptables-save` and `ip6tables-save`. Omits a program that is missing,
/// fails or times out.
pub async fn list_firewall_rules() -> Vec<String> {
    let listings = join_all(LISTERS.map(|(program, arguments)| list(program, arguments))).await;
    listings.into_iter().flatten().collect()
}

async fn list(program: &str, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(program);
    command.args(arguments).env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(TIMEOUT, command.output()).await.ok()?.ok()?;
    output.status.success().then(|| String::from_utf8_lossy_owned(output.stdout))
}

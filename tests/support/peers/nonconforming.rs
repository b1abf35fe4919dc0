//! Real servers that work but each violate a protocol rule, implemented in `awkward.py`.

use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use crate::lab::{Lab, Node};
use crate::process::Process;
use crate::timing::eventually;

/// Starts real servers on `node` that work but each violate a protocol rule, and waits until they listen.
#[must_use]
pub fn start_nonconforming_servers(lab: &Lab, node: &Node) -> Process {
    let (directory, mut command) = (lab.directory(&node.name), Command::new("/usr/bin/python3"));
    command.args(["-c", include_str!("awkward.py")]).arg(&directory).arg(node.address.to_string());
    let process =
        Process::start(&node.namespace, "awkward", &mut command, &directory.join("awkward.log"));
    eventually("the servers listen", Duration::from_secs(60), || {
        node.namespace.run_inside(|| TcpStream::connect((node.address, 8022))).ok()
    });
    process.expect("python3 is installed")
}

//! A shell on any machine of the running fleet.

use std::fs::File;
use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::path::Path;
use std::process::Command;

use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::pki::CertificateFiles;
use lvsmesh_tests::process::binary_path;
use lvsmesh_tests::reference::ReferenceDeployment;

use crate::print::print_line;

/// Prompts for a machine and starts a shell on it. Repeats until an empty line or the end of input.
pub(crate) fn prompt_for_shells(deployment: &ReferenceDeployment) {
    let lab = &deployment.fleet.lab;
    let names: Vec<_> = lab.nodes().iter().map(|node| node.name.as_str()).collect();
    // deploy/quickstart matches the start of this line to stop its progress output.
    print_line(
        "\nThe fleet stays up. `lvsctl status` works on every machine; `exit` leaves a shell; an empty line or Ctrl-D here ends the fleet.",
    );
    loop {
        let mut out = std::io::stdout().lock();
        // If the terminal is closed, the read below fails too.
        let _closed = write!(out, "\na shell on {}? ", names.join(", ")).and_then(|()| out.flush());
        drop(out);
        let mut line = String::new();
        let read = std::io::stdin().lock().read_line(&mut line);
        let name = line.trim();
        if name.is_empty() || !read.is_ok_and(|length| length > 0) {
            return;
        }
        let Some(node) = lab.nodes().iter().find(|node| node.name == name) else {
            print_line(&format!("there is no {name}"));
            continue;
        };
        let started = node
            .namespace
            .spawn_process(&mut shell_command(deployment, name))
            .and_then(|mut child| child.wait());
        if let Err(error) = started {
            print_line(&format!("no shell on {name}: {error}"));
        }
    }
}

fn shell_command(deployment: &ReferenceDeployment, name: &str) -> Command {
    let ctl = &deployment.fleet.ctl;
    let home = deployment.fleet.lab.directory(name);
    write_lvsctl_config(ctl, &home);
    let mut binary_directory = binary_path("lvsctl");
    binary_directory.pop();
    let path = std::env::var("PATH").unwrap_or_default();
    let mut command = Command::new("/bin/bash");
    command
        .args(["--norc", "--noprofile", "-i"])
        .env("PS1", format!("{name}# "))
        .env("PATH", format!("{}:{path}:/usr/sbin:/sbin", binary_directory.display()))
        .env("HOME", &home)
        .current_dir(home);
    // deploy/quickstart reads this program's output through a pipe, but editors and `lvsctl top` need a terminal.
    let terminal = || File::options().write(true).open("/dev/tty");
    if let (true, Ok(out), Ok(err)) = (std::io::stdin().is_terminal(), terminal(), terminal()) {
        command.stdout(out).stderr(err);
    } else {
        command.stderr(std::io::stdout());
    }
    command
}

/// Writes lvsctl's configuration file, with the endpoints and the certificate.
fn write_lvsctl_config(ctl: &Lvsctl, home: &Path) {
    let directory = home.join(".config/lvsmesh");
    let mut text = format!("endpoints: [{}]\n", ctl.endpoints.join(", "));
    if let Some(CertificateFiles { ca, cert, key }) = &ctl.identity {
        text.push_str(&format!(
            "ca: {}\ncert: {}\nkey: {}\n",
            ca.display(),
            cert.display(),
            key.display()
        ));
    }
    let written = std::fs::create_dir_all(&directory)
        .and_then(|()| std::fs::write(directory.join("config.yaml"), text));
    if let Err(error) = written {
        print_line(&format!(
            "lvsctl will need --endpoint and certificates: {}: {error}",
            directory.display()
        ));
    }
}

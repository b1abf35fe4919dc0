//! Each kind of file that people write says the same in every form in which they, Windows and other machines save it.

use std::path::{Path, PathBuf};
use std::process::Command;

use lvsmesh_agent::config::Config;
use lvsmesh_common::text;
use lvsmesh_core::discovery::targets;
use lvsmesh_tests::process::binary_path;

const DOCUMENT: &str = "\
fleet:
  name: blue
vips:
- name: web
  addresses: [192.0.2.100]
  interface: eth0
  vrrp: {vrid: 51}
pools:
- name: web
  real_servers:
  - {address: 192.0.2.3, port: 80, weight: 3}
services:
- {name: web, vip: web, port: 80, protocol: tcp, pool: web}
";

const CLIENT: &str = "\
endpoints: [127.0.0.1:1]
insecure: true
";

const AGENT: &str = "\
name = \"lvs-1\"
roles = [\"director\"]
addresses = [\"192.0.2.1\"]
[telemetry]
log = \"warn\"
";

const KEEPALIVED: &str = "\
vrrp_instance web {
  interface eth0
  virtual_router_id 51
  virtual_ipaddress {
    192.0.2.100
  }
}
virtual_server 192.0.2.100 80 {
  lb_algo rr
  lb_kind DR
  protocol TCP
  real_server 192.0.2.3 80 {
    weight 3
  }
}
";

const RULES: &str = "\
-A -t 192.0.2.100:80 -s rr
-a -t 192.0.2.100:80 -r 192.0.2.3:80 -g -w 3
";

const FOUND: &str = "\
- targets:
  - 192.0.2.3:80
  labels:
    weight: \"3\"
";

const FOUND_JSON: &str = "[
 {\"targets\": [\"192.0.2.3:80\"], \"labels\": {\"weight\": \"3\"}}
]
";

/// A kind of file: its name, what is in it, and who says what it means.
struct Kind {
    name: &'static str,
    text: &'static str,
    /// How a comment begins, where there are any.
    comment: &'static str,
    meaning: fn(&Path) -> String,
}

/// What `lvsctl` prints of a file.
fn lvsctl(arguments: &[&str], file: &Path) -> String {
    let home = file.parent().expect("it is in a directory");
    let mut command = Command::new(binary_path("lvsctl"));
    command.args(arguments).env_clear().env("HOME", home);
    let output = command.output().expect("lvsctl can be started");
    let printed =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    printed.concat()
}

fn found(file: &Path) -> String {
    let read = text::file(file).map_err(|error| error.to_string());
    let json = file.extension().is_some_and(|extension| extension == "json");
    let tree = read.and_then(|text| {
        let tree = if json { text::json(&text) } else { text::yaml(&text) };
        tree.map_err(|fault| fault.format_for_file("it"))
    });
    format!("{:?}", tree.map(|tree| targets(&tree)))
}

const KINDS: [Kind; 7] = [
    Kind {
        name: "document.yaml",
        text: DOCUMENT,
        comment: "#",
        meaning: |file| lvsctl(&["export", "ipvsadm", "-f", &file.display().to_string()], file),
    },
    Kind {
        name: ".config/lvsmesh/config.yaml",
        text: CLIENT,
        comment: "#",
        meaning: |file| {
            let home = file.ancestors().nth(3).expect("it is below a home");
            lvsctl(&["version"], &home.join("any"))
        },
    },
    Kind {
        name: "agent.toml",
        text: AGENT,
        comment: "#",
        meaning: |file| format!("{:?}", Config::load(file)),
    },
    Kind {
        name: "keepalived.conf",
        text: KEEPALIVED,
        comment: "!",
        // The report repeats the file's lines.
        meaning: |file| {
            lvsctl(
                &["import", "keepalived", "--report", "/dev/null", &file.display().to_string()],
                file,
            )
        },
    },
    Kind {
        name: "ipvsadm.rules",
        text: RULES,
        comment: "#",
        meaning: |file| {
            let file_name = file.display().to_string();
            lvsctl(
                &[
                    "import",
                    "ipvsadm",
                    "--vip-interface",
                    "eth0",
                    "--report",
                    "/dev/null",
                    &file_name,
                ],
                file,
            )
        },
    },
    Kind { name: "found.yaml", text: FOUND, comment: "#", meaning: found },
    Kind { name: "found.json", text: FOUND_JSON, comment: "", meaning: found },
];

fn forms(kind: &Kind) -> Vec<(&'static str, Vec<u8>)> {
    let text = kind.text;
    let windows = text.replace('\n', "\r\n");
    let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
    let mut forms: Vec<(&str, Vec<u8>)> = vec![
        ("a mark", format!("\u{feff}{text}").into()),
        ("Windows' line ends", windows.clone().into()),
        ("a mark and Windows' line ends", format!("\u{feff}{windows}").into()),
        ("old line ends", text.replace('\n', "\r").into()),
        ("no last line end", text.trim_end().into()),
        ("UTF-16", utf16(&format!("\u{feff}{windows}"), u16::to_le_bytes)),
        ("UTF-16, the other way", utf16(&format!("\u{feff}{text}"), u16::to_be_bytes)),
        ("UTF-16 without a mark", utf16(text, u16::to_le_bytes)),
        ("empty lines", text.replace('\n', "\n\n").into()),
        ("blanks at the ends of lines", text.replace('\n', "  \n").into()),
        ("no-break spaces from a web page", text.replace("\n ", "\n\u{a0}").into()),
    ];
    if !kind.comment.is_empty() {
        let comment = [kind.comment.as_bytes(), b" Z\xfcrich\n", text.as_bytes()].concat();
        forms.push(("a comment in Latin 1", comment));
    }
    forms
}

/// Slips of who types a file: of which kind, instead of what, what is typed, and what `lvsctl` says of the cause and the place.
#[rustfmt::skip]
const SLIPS: [(&Kind, &str, &str, &str); 16] = [
    (&KINDS[0], "fleet:",         "Fleet:",            "Fleet: unknown key; did you mean \"fleet\"?"),
    (&KINDS[0], "  name: blue",   "\tname: blue",      "document.yaml:2:"),
    (&KINDS[0], "protocol: tcp",  "protocol: TCP",     "services[0].protocol: invalid protocol \"TCP\"; did you mean \"tcp\"?"),
    (&KINDS[0], "port: 80",       "port:",             "real_servers[0].port: expected an integer, found nothing"),
    (&KINDS[0], "port: 80",       "port: \"80\"",      "real_servers[0].port: expected an integer, found the string \"80\"; remove the quotes"),
    (&KINDS[0], "[192.0.2.100]",  "192.0.2.100",       "vips[0].addresses: expected a list, found the string \"192.0.2.100\"; put it in [ ]"),
    (&KINDS[0], "192.0.2.3",      "192.0.2.3:80",      "real_servers[0].address: \"192.0.2.3:80\" is not an IP address"),
    (&KINDS[0], "vrid: 51",       "vrid: 051",         "vips[0].vrrp.vrid: 051 has a leading zero; write 51"),
    (&KINDS[0], "weight: 3",      "weight: 3.0",       "real_servers[0].weight: 3.0 has a decimal point; write 3"),
    (&REPORTED, "interface eth0", "Interface eth0",    "Interface eth0  # unknown keepalived keyword here; did you mean `interface`?"),
    (&REPORTED, "interface eth0", "interface = eth0",  "interface = eth0  # invalid interface name `=`"),
    (&REPORTED, "interface eth0", "interface “eth0”",  "invalid interface name `“eth0”`"),
    (&REPORTED, "weight 3",       "weight",            "weight  # missing value"),
    (&REPORTED, "weight 3",       "weight: 3",         "did you mean `weight`?"),
    (&REPORTED, "lb_kind DR",     "lb_kind direct",    "unknown forwarding method `direct`: expected NAT, DR or TUN"),
    (&REPORTED, "192.0.2.3 80",   "192.0.2.3:80",      "invalid address `192.0.2.3:80`"),
];

/// As `keepalived.conf`, with the report on its lines.
const REPORTED: Kind = Kind {
    meaning: |file| lvsctl(&["import", "keepalived", &file.display().to_string()], file),
    ..KINDS[3]
};

#[test]
fn a_slip_is_named_with_its_place() {
    let directory = tempfile::tempdir().expect("there is room for files");
    let mut faults = String::new();
    for (kind, instead_of, typed, expected) in SLIPS {
        let file = directory.path().join(kind.name);
        assert!(kind.text.contains(instead_of), "{instead_of}");
        let text = kind.text.replacen(instead_of, typed, 1);
        std::fs::write(&file, text).expect("there is room");
        let said = (kind.meaning)(&file);
        if !said.contains(expected) {
            faults += &format!("{typed}: {expected} is not in:\n{said}\n");
        }
    }
    assert!(faults.is_empty(), "{faults}");
}

#[test]
fn a_file_says_the_same_in_every_form() {
    let directory = tempfile::tempdir().expect("there is room for files");
    let mut faults = String::new();
    for kind in &KINDS {
        let file: PathBuf = directory.path().join(kind.name);
        std::fs::create_dir_all(file.parent().expect("it is in a directory"))
            .expect("there is room");
        std::fs::write(&file, kind.text).expect("there is room");
        let expected = (kind.meaning)(&file);
        assert!(
            expected.contains("192.0.2.") || expected.contains("127.0.0.1:1"),
            "{}: {expected}",
            kind.name
        );
        for (form, bytes) in forms(kind) {
            std::fs::write(&file, bytes).expect("there is room");
            let meaning = (kind.meaning)(&file);
            if meaning != expected {
                faults += &format!("{} with {form}: {meaning}\n", kind.name);
            }
        }
    }
    assert!(faults.is_empty(), "{faults}");
}

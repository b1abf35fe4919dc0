//! User-written files parse identically in every supported encoding and line-ending style. Other encodings and typos
//! get precise errors.

use std::path::{Path, PathBuf};
use std::process::Command;

use lvsmesh_agent::config::Config;
use lvsmesh_common::text;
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
  check: none
  real_servers:
  - {address: 192.0.2.3, port: 80, weight: 3}
services:
- {name: web, vip: web, port: 80, protocol: tcp, pool: web}
";

const CLIENT_CONFIG: &str = "\
endpoints: [127.0.0.1:1]
insecure: true
";

const AGENT_CONFIG: &str = "\
name = \"lvs-1\"
roles = [\"director\"]
addresses = [\"192.0.2.1\"]
data_dir = \"/nonexistent\"
[telemetry]
log = \"warn\"
";

const KEEPALIVED_CONFIG: &str = "\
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

const IPVSADM_RULES: &str = "\
-A -t 192.0.2.100:80 -s rr
-a -t 192.0.2.100:80 -r 192.0.2.3:80 -g -w 3
";

const DISCOVERY_YAML: &str = "\
- targets:
  - 192.0.2.3:80
  labels:
    weight: \"3\"
";

const DISCOVERY_JSON: &str = "[
 {\"targets\": [\"192.0.2.3:80\"], \"labels\": {\"weight\": \"3\"}}
]
";

/// A type of input file, with sample contents and a function that parses it to comparable text.
struct FileKind {
    name: &'static str,
    text: &'static str,
    /// Empty if the format has no comments.
    comment_prefix: &'static str,
    parse: fn(&Path) -> String,
}

/// Runs `lvsctl` with the directory of `file` as `HOME`, and returns stdout and stderr.
fn run_lvsctl(arguments: &[&str], file: &Path) -> String {
    let home = file.parent().expect("it is in a directory");
    let mut command = Command::new(binary_path("lvsctl"));
    command.args(arguments).env_clear().env("HOME", home);
    let output = command.output().expect("lvsctl can be started");
    let printed =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    printed.concat()
}

fn parse_discovery_file(file: &Path) -> String {
    let contents = text::file(file).map_err(|error| error.to_string());
    let json = file.extension().is_some_and(|extension| extension == "json");
    let parse = if json { text::target_list::from_json } else { text::target_list::from_yaml };
    let found = contents.and_then(|text| parse(&text).map_err(|error| error.format_for_file("it")));
    format!("{found:?}")
}

const FILE_KINDS: [FileKind; 7] = [
    FileKind {
        name: "document.yaml",
        text: DOCUMENT,
        comment_prefix: "#",
        parse: |file| run_lvsctl(&["export", "ipvsadm", "-f", &file.display().to_string()], file),
    },
    FileKind {
        name: ".config/lvsmesh/config.yaml",
        text: CLIENT_CONFIG,
        comment_prefix: "#",
        parse: |file| {
            let home = file.ancestors().nth(3).expect("it is below a home");
            run_lvsctl(&["version"], &home.join("any"))
        },
    },
    FileKind {
        name: "agent.toml",
        text: AGENT_CONFIG,
        comment_prefix: "#",
        parse: |file| match Config::load(file) {
            Ok(config) => format!("{config:?}"),
            Err(error) => format!("{:#}", anyhow::Error::new(error)),
        },
    },
    FileKind {
        name: "keepalived.conf",
        text: KEEPALIVED_CONFIG,
        comment_prefix: "!",
        // Discard the report, because it quotes the file's lines.
        parse: |file| {
            run_lvsctl(
                &["import", "keepalived", "--report", "/dev/null", &file.display().to_string()],
                file,
            )
        },
    },
    FileKind {
        name: "ipvsadm.rules",
        text: IPVSADM_RULES,
        comment_prefix: "#",
        parse: |file| {
            let file_name = file.display().to_string();
            run_lvsctl(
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
    FileKind {
        name: "found.yaml",
        text: DISCOVERY_YAML,
        comment_prefix: "#",
        parse: parse_discovery_file,
    },
    FileKind {
        name: "found.json",
        text: DISCOVERY_JSON,
        comment_prefix: "",
        parse: parse_discovery_file,
    },
];

fn encoded_variants(kind: &FileKind) -> Vec<(&'static str, Vec<u8>)> {
    let text = kind.text;
    let windows = text.replace('\n', "\r\n");
    let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
    let mut variants: Vec<(&str, Vec<u8>)> = vec![
        ("a mark", format!("\u{feff}{text}").into()),
        ("Windows' line ends", windows.clone().into()),
        ("a mark and Windows' line ends", format!("\u{feff}{windows}").into()),
        ("old line ends", text.replace('\n', "\r").into()),
        ("no last line end", text.trim_end().into()),
        ("UTF-16", utf16(&format!("\u{feff}{windows}"), u16::to_le_bytes)),
        ("UTF-16, the other way", utf16(&format!("\u{feff}{text}"), u16::to_be_bytes)),
        ("empty lines", text.replace('\n', "\n\n").into()),
        ("blanks at the ends of lines", text.replace('\n', "  \n").into()),
        ("no-break spaces from a web page", text.replace("\n ", "\n\u{a0}").into()),
    ];
    if !kind.comment_prefix.is_empty() {
        let comment = [kind.comment_prefix.as_bytes(), b" Z\xfcrich\n", text.as_bytes()].concat();
        variants.push(("a comment in Latin 1", comment));
        let comment =
            [kind.comment_prefix.as_bytes(), b" \xd6\xf7\xbb\xfa\n", text.as_bytes()].concat();
        variants.push(("a comment in GBK", comment));
    }
    variants
}

/// Common typos: file kind, correct text, mistyped text, and the error that `lvsctl` must print.
#[rustfmt::skip]
const TYPOS: [(&FileKind, &str, &str, &str); 16] = [
    (&FILE_KINDS[0], "fleet:",         "Fleet:",            "Fleet: unknown key; did you mean \"fleet\"?"),
    (&FILE_KINDS[0], "  name: blue",   "\tname: blue",      "document.yaml:2:"),
    (&FILE_KINDS[0], "protocol: tcp",  "protocol: TCP",     "services[0].protocol: invalid protocol \"TCP\"; did you mean \"tcp\"?"),
    (&FILE_KINDS[0], "port: 80",       "port:",             "real_servers[0].port: expected an integer, found nothing"),
    (&FILE_KINDS[0], "port: 80",       "port: \"80\"",      "real_servers[0].port: expected an integer, found the string \"80\"; remove the quotes"),
    (&FILE_KINDS[0], "[192.0.2.100]",  "192.0.2.100",       "vips[0].addresses: expected a list, found the string \"192.0.2.100\"; put it in [ ]"),
    (&FILE_KINDS[0], "192.0.2.3",      "192.0.2.3:80",      "real_servers[0].address: \"192.0.2.3:80\" is not an IP address"),
    (&FILE_KINDS[0], "vrid: 51",       "vrid: 051",         "vips[0].vrrp.vrid: 051 has a leading zero; write 51"),
    (&FILE_KINDS[0], "weight: 3",      "weight: 3.0",       "real_servers[0].weight: 3.0 has a decimal point; write 3"),
    (&WITH_REPORT, "interface eth0", "Interface eth0",    "Interface eth0  # unknown keepalived keyword here; did you mean `interface`?"),
    (&WITH_REPORT, "interface eth0", "interface = eth0",  "interface = eth0  # invalid interface name `=`"),
    (&WITH_REPORT, "interface eth0", "interface “eth0”",  "invalid interface name `“eth0”`"),
    (&WITH_REPORT, "weight 3",       "weight",            "weight  # missing value"),
    (&WITH_REPORT, "weight 3",       "weight: 3",         "did you mean `weight`?"),
    (&WITH_REPORT, "lb_kind DR",     "lb_kind direct",    "unknown forwarding method `direct`: expected NAT, DR or TUN"),
    (&WITH_REPORT, "192.0.2.3 80",   "192.0.2.3:80",      "invalid address `192.0.2.3:80`"),
];

/// `keepalived.conf`, parsed with the line-by-line import report in the output.
const WITH_REPORT: FileKind = FileKind {
    parse: |file| run_lvsctl(&["import", "keepalived", &file.display().to_string()], file),
    ..FILE_KINDS[3]
};

#[test]
fn typo_is_reported_with_its_cause_and_location() {
    let directory = tempfile::tempdir().expect("there is room for files");
    let mut failures = String::new();
    for (kind, correct, mistyped, expected) in TYPOS {
        let file = directory.path().join(kind.name);
        assert!(kind.text.contains(correct), "{correct}");
        let text = kind.text.replacen(correct, mistyped, 1);
        std::fs::write(&file, text).expect("there is room");
        let output = (kind.parse)(&file);
        if !output.contains(expected) {
            failures += &format!("{mistyped}: {expected} is not in:\n{output}\n");
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn files_parse_identically_in_every_encoding_and_line_ending() {
    let directory = tempfile::tempdir().expect("there is room for files");
    let mut failures = String::new();
    for kind in &FILE_KINDS {
        let file: PathBuf = directory.path().join(kind.name);
        std::fs::create_dir_all(file.parent().expect("it is in a directory"))
            .expect("there is room");
        std::fs::write(&file, kind.text).expect("there is room");
        let expected = (kind.parse)(&file);
        assert!(
            expected.contains("192.0.2.") || expected.contains("127.0.0.1:1"),
            "{}: {expected}",
            kind.name
        );
        for (form, bytes) in encoded_variants(kind) {
            std::fs::write(&file, bytes).expect("there is room");
            let parsed = (kind.parse)(&file);
            if parsed != expected {
                failures += &format!("{} with {form}: {parsed}\n", kind.name);
            }
        }
    }
    assert!(failures.is_empty(), "{failures}");
}

#[test]
fn unmarked_utf16_and_zero_filled_files_are_rejected_with_the_cause() {
    let directory = tempfile::tempdir().expect("there is room for files");
    for kind in &FILE_KINDS {
        let file = directory.path().join(kind.name);
        std::fs::create_dir_all(file.parent().expect("it is in a directory"))
            .expect("there is room");
        let utf16 = |unit: fn(u16) -> [u8; 2]| kind.text.encode_utf16().flat_map(unit).collect();
        let unmarked = "UTF-16 without a byte order mark";
        for (bytes, cause) in [
            (utf16(u16::to_le_bytes), unmarked),
            (utf16(u16::to_be_bytes), unmarked),
            (vec![0; kind.text.len()], "line 1 has a NUL byte"),
            ([kind.text.as_bytes(), &[0; 512]].concat(), "has a NUL byte"),
        ] {
            std::fs::write(&file, bytes).expect("there is room");
            let output = (kind.parse)(&file);
            assert!(output.contains(cause), "{}: {output}", kind.name);
        }
    }
}

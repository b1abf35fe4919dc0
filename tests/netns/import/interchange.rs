//! `lvsctl import` and `export`, checked against the real keepalived's samples, manual page and parser.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use lvsmesh_tests::Lab;
use lvsmesh_tests::document::LVS_2;
use lvsmesh_tests::process::binary_path;
use serde::Deserialize;

const SAMPLES: &str = "/usr/share/doc/keepalived/samples";

#[derive(Deserialize)]
struct Report {
    lines: Vec<Line>,
}

#[derive(Deserialize)]
struct Line {
    line: usize,
    /// The text of the configuration line.
    words: String,
    /// How the importer handled the line.
    fate: String,
}

fn run_lvsctl(arguments: &[&str]) -> (String, String) {
    let output =
        Command::new(binary_path("lvsctl")).args(arguments).output().expect("lvsctl starts");
    let Output { status, stdout, stderr } = output;
    let (out, err) = (
        String::from_utf8_lossy(&stdout).into_owned(),
        String::from_utf8_lossy(&stderr).into_owned(),
    );
    assert!(status.success(), "lvsctl {arguments:?}: {status}\n{err}");
    (out, err)
}

/// Imports a keepalived configuration. Returns the path of the document, or `None` if the file yields none, and the
/// report.
fn import_keepalived(
    file: &Path,
    directory: &Path,
    extra_args: &[&str],
) -> (Option<PathBuf>, Report) {
    let (document, report) = (directory.join("document.yaml"), directory.join("report.json"));
    let (file, report_path) = (file.to_string_lossy(), report.to_string_lossy());
    let mut arguments =
        vec!["import", "keepalived", "--no-strict", &file, "--report", &report_path];
    arguments.extend(extra_args);
    let output =
        Command::new(binary_path("lvsctl")).args(&arguments).output().expect("lvsctl starts");
    let Output { status, stdout, stderr } = output;
    let succeeded = status.success();
    assert!(succeeded || status.code() == Some(1), "{file}: {status}");
    // An import that loses a service fails, but still prints the rest.
    let has_document = !stdout.is_empty();
    assert!(succeeded == stderr.is_empty() && (has_document || !succeeded), "{file}");
    std::fs::write(&document, stdout).expect("the directory is writable");
    let text = std::fs::read_to_string(report).expect("the report is there");
    (has_document.then_some(document), serde_json::from_str(&text).expect("the report is JSON"))
}

/// Returns the output of `keepalived --config-test` for `file`.
fn keepalived_config_test(file: &Path) -> String {
    let mut command = Command::new("keepalived");
    command.args(["--config-test", "--use-file"]).arg(file);
    let output = command.output().expect("keepalived is installed: tests/install peers");
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

#[test]
fn every_line_of_every_keepalived_sample_appears_in_the_import_report() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut samples: Vec<PathBuf> = std::fs::read_dir(SAMPLES)
        .expect("keepalived's documentation is installed: tests/install peers")
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.to_string_lossy().contains("keepalived.conf."))
        .collect();
    samples.sort();
    assert!(samples.len() >= 20, "{samples:?}");
    let mut imported_services = 0;
    for sample in samples {
        let extra_args = ["--vip-interface", "eth0", "--id", "high"];
        let (document, report) = import_keepalived(&sample, directory.path(), &extra_args);
        let text = std::fs::read_to_string(&sample).expect("the sample is readable");
        let reported: BTreeSet<usize> = report.lines.iter().map(|line| line.line).collect();
        for (index, line) in text.lines().enumerate() {
            let line = line.split(['#', '!']).next().unwrap_or_default();
            let has_content = line.chars().any(|c| !c.is_whitespace() && !"{}".contains(c));
            assert!(
                !has_content || reported.contains(&(index + 1)),
                "{}:{}: `{line}` was dropped",
                sample.display(),
                index + 1
            );
        }
        let Some(document) = document else { continue };
        // `export` fails if the document is invalid.
        let (rules, _) = run_lvsctl(&["export", "ipvsadm", "--file", &document.to_string_lossy()]);
        imported_services += rules.lines().filter(|line| line.starts_with("-A")).count();
    }
    assert!(imported_services >= 15, "{imported_services} services of all samples");
}

/// Returns a minimal keepalived configuration that has `keyword` inside a correctly nested block of type `name`.
fn config_with_keyword(name: &str, keyword: &str, index: usize) -> String {
    let server = |inside: String| {
        format!("virtual_server 10.0.0.1 80 {{\nreal_server 10.0.0.2 80 {{\n{inside}}}\n}}\n")
    };
    match name {
        "top" => format!("{keyword} 1\n"),
        "real_server" => server(format!("{keyword} 1\n")),
        "url" => server(format!("HTTP_GET {{\nurl {{\n{keyword} 1\n}}\n}}\n")),
        "host" => server(format!("SMTP_CHECK {{\nhost {{\n{keyword} 1\n}}\n}}\n")),
        check if check.ends_with("_CHECK") || check.ends_with("_GET") => {
            server(format!("{check} {{\n{keyword} 1\n}}\n"))
        }
        "authentication" => {
            format!("vrrp_instance X{index} {{\nauthentication {{\n{keyword} 1\n}}\n}}\n")
        }
        "virtual_server" => {
            let line =
                if keyword == "real_server" { String::new() } else { format!("{keyword} 1\n") };
            format!("virtual_server 10.0.0.1 80 {{\n{line}real_server 10.0.0.2 80 {{\n}}\n}}\n")
        }
        "global_defs" | "SSL" | "garp_group" => format!("{name} {{\n{keyword} 1\n}}\n"),
        block => format!("{block} X{index} {{\n{keyword} 1\n}}\n"),
    }
}

#[test]
fn keepalived_and_the_importer_recognize_every_listed_keyword() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("k.conf");
    let list = include_str!("../../data/keepalived-2.2.7-words.txt");
    for line in list.lines().filter(|line| !line.starts_with('#')) {
        let (name, keywords) = line.split_once(": ").expect("a block and its words");
        // An invalid keyword is the control: both keepalived and the importer must report it.
        let all: Vec<&str> = keywords.split(' ').chain(["nonsense"]).collect();
        let blocks: Vec<String> = all
            .iter()
            .zip(0..)
            .map(|(keyword, index)| config_with_keyword(name, keyword, index))
            .collect();
        std::fs::write(&file, blocks.concat()).expect("the directory is writable");
        let (_, report) = import_keepalived(&file, directory.path(), &["--vip-interface", "lo"]);
        let unknown: BTreeSet<&str> = report
            .lines
            .iter()
            .filter(|line| line.fate == "unknown")
            .filter_map(|line| line.words.split(' ').next())
            .collect();
        assert_eq!(unknown, BTreeSet::from(["nonsense"]), "{name}");

        // keepalived is slow to start, so test all keywords of a block in one file, unless a keyword may consume the
        // following lines.
        let one_per_file = matches!(name, "top" | "HTTP_GET" | "SSL_GET" | "url");
        let files = if one_per_file { blocks } else { vec![blocks.concat()] };
        let mut output = String::new();
        for text in files {
            std::fs::write(&file, text).expect("the directory is writable");
            output += &keepalived_config_test(&file);
        }
        for keyword in all {
            let error = format!("Unknown keyword '{keyword}'");
            assert_eq!(
                output.contains(&error),
                keyword == "nonsense",
                "{name}: {keyword}\n{output}"
            );
        }
    }
}

#[test]
fn reference_deployment_round_trips_through_import_and_export() {
    let directory = tempfile::tempdir().expect("a directory");
    let root = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/data"));
    let nodes = ["lvs-1=", "lvs-2="].map(str::to_owned);
    let files = ["keepalived-master.conf", "keepalived-backup.conf"].map(|file| root.join(file));
    let [master, backup] =
        [0, 1].map(|index| format!("{}{}", nodes[index], files[index].display()));
    let (document, report) =
        run_lvsctl(&["import", "keepalived", "--no-strict", "--node", &master, "--node", &backup]);
    assert!(
        report.contains("nat_mask 255.255.255.0") && report.contains("nb_get_retry 3"),
        "{report}"
    );
    let yaml = directory.path().join("document.yaml");
    std::fs::write(&yaml, document).expect("the directory is writable");
    let yaml = yaml.to_string_lossy().into_owned();

    let (rules, _) = run_lvsctl(&["export", "ipvsadm", "--file", &yaml]);
    assert_eq!(
        rules,
        "-A -t 192.168.3.100:80 -s wlc -p 50\n\
         -a -t 192.168.3.100:80 -r 192.168.3.3:80 -g -w 3\n\
         -a -t 192.168.3.100:80 -r 192.168.3.102:80 -g -w 3\n"
    );
    let (exported, _) = run_lvsctl(&["export", "keepalived", "--node", "lvs-2", "--file", &yaml]);
    assert!(exported.contains("priority 99") && exported.contains("router_id lvs-2"), "{exported}");
    let file = directory.path().join("back.conf");
    // keepalived resolves the mail server's name, and there is no DNS here.
    assert!(exported.contains("smtp_server linuxzen.com"), "{exported}");
    let exported = exported.replace("linuxzen.com", "192.168.3.25");
    std::fs::write(&file, exported).expect("the directory is writable");
    // Run keepalived in a namespace that has an `eth0`.
    let lab = Lab::new(&[LVS_2]);
    let output = lab.node(LVS_2.0).namespace.run_inside(|| keepalived_config_test(&file));
    assert_eq!(output, "", "keepalived takes the configuration without a word");
    let (file, vip) = (file.to_string_lossy().into_owned(), "192.168.3.100");
    let (reimported, _) = run_lvsctl(&["import", "keepalived", "--no-strict", &file]);
    assert!(reimported.contains(vip), "{reimported}");
}

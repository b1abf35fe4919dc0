use std::assert_matches;

use super::*;

/// In-memory files, as (path, content).
struct FakeFiles(Vec<(&'static str, &'static str)>);

impl FakeFiles {
    fn make_file(name: &str, text: &str) -> Text {
        Text {
            name: name.to_owned(),
            path: name.into(),
            identity: name.into(),
            text: text.to_owned(),
            replaced: false,
        }
    }
}

impl Files for FakeFiles {
    fn matching(&self, directory: &Path, pattern: &str) -> Result<Vec<Text>, String> {
        let path = directory.join(pattern);
        let (folder, is_glob) = (path.parent().unwrap(), pattern.ends_with('*'));
        Ok(self
            .0
            .iter()
            .filter(|(name, _)| {
                if is_glob {
                    Path::new(name).parent() == Some(folder)
                } else {
                    Path::new(name) == path
                }
            })
            .map(|(name, text)| Self::make_file(name, text))
            .collect())
    }
}

fn preprocess_first_file(fake_files: &FakeFiles, id: Option<&str>) -> (Vec<String>, Vec<String>) {
    let mut report = Report::default();
    let (name, text) = fake_files.0[0];
    let (nodes, files, _) =
        Reader::new(fake_files, id, 0, &mut report).read(&FakeFiles::make_file(name, text));
    report.sort_lines(&files);
    let mut lines = Vec::new();
    let mut stack: Vec<&Node> = nodes.iter().rev().collect();
    while let Some(node) = stack.pop() {
        lines.push(format!("{} {}", node.place, node.text()));
        stack.extend(node.children.iter().rev());
    }
    let report = report
        .lines
        .iter()
        .map(|line| format!("{} {} {}: {}", line.place, line.words, line.fate.label(), line.note))
        .collect();
    (lines, report)
}

#[test]
fn includes_are_relative_to_their_own_file() {
    let files = FakeFiles(vec![
        ("/etc/k/k.conf", "a\ninclude conf.d/*\nb\ninclude none.conf"),
        ("/etc/k/conf.d/1", "one\ninclude 2/x"),
        ("/etc/k/conf.d/2/x", "two\nincluder ../3"),
        ("/etc/k/conf.d/4", "four"),
    ]);
    let (lines, report) = preprocess_first_file(&files, None);
    assert_eq!(
        lines,
        [
            "/etc/k/k.conf:1 a",
            "/etc/k/conf.d/1:1 one",
            "/etc/k/conf.d/2/x:1 two",
            "/etc/k/conf.d/4:1 four",
            "/etc/k/k.conf:3 b",
        ]
    );
    assert_eq!(
        report,
        [
            "/etc/k/k.conf:2 include conf.d/* taken: /etc/k/conf.d/1, /etc/k/conf.d/4",
            "/etc/k/k.conf:4 include none.conf wrong: no file matches",
            "/etc/k/conf.d/1:2 include 2/x taken: /etc/k/conf.d/2/x",
            "/etc/k/conf.d/2/x:2 includer ../3 wrong: no file matches",
        ]
    );
}

#[test]
fn include_cycle_is_reported_and_each_file_read_once() {
    let files = FakeFiles(vec![("/a", "one\ninclude b\ntwo"), ("/b", "three\ninclude a")]);
    let (lines, report) = preprocess_first_file(&files, None);
    assert_eq!(lines, ["/a:1 one", "/b:1 three", "/a:3 two"]);
    assert!(report.contains(&"/b:2 include a wrong: /a includes itself".to_owned()), "{report:?}");
}

#[test]
fn conditional_lines_are_selected_by_config_id() {
    let text = "@main priority 240\n@^main priority 200\n@main $P=1\nx $P y\n$IF=@main\n$IF z";
    let files = FakeFiles(vec![("/a", text)]);
    assert_eq!(
        preprocess_first_file(&files, Some("main")).0,
        ["/a:1 priority 240", "/a:4 x 1 y", "/a:6 z"]
    );
    let (lines, report) = preprocess_first_file(&files, Some("other"));
    assert_eq!(lines, ["/a:2 priority 200", "/a:4 x $P y"]);
    assert!(
        report.contains(
            &"/a:1 @main priority 240 not needed: does not apply to director other".to_owned()
        ),
        "{report:?}"
    );
    let (lines, report) = preprocess_first_file(&files, None);
    assert_eq!(lines, ["/a:4 x $P y"]);
    assert!(report.iter().any(|line| line.contains("--id")), "{report:?}");
}

#[test]
fn parameters_are_expanded_at_the_point_of_use() {
    let text = "$BASE=10.2.${SUB}\n$SUB=0\n${BASE}.100/32\n$SUB=10\n${BASE}.100/32 ${_HASH} ${WHO}\n$E=\nx $E";
    let (lines, _) = preprocess_first_file(&FakeFiles(vec![("/a", text)]), None);
    assert_eq!(lines, ["/a:3 10.2.0.100/32", "/a:5 10.2.10.100/32 # ${WHO}", "/a:7 x"]);
}

#[test]
fn multi_line_definitions_can_be_nested() {
    let text = "$RS= \\\nreal_server 10.0.${VS}.${RSN} 80 { \\\n  weight 1 \\\n\n} \n\
                $ALL= \\\nvirtual_server 10.1.${VS}.4 80 { \\\n $RSN=1 \\\n $RS \\\n $RSN=2 \\\n $RS \\\n}\n$VS=7\n$ALL\n";
    let (lines, report) = preprocess_first_file(&FakeFiles(vec![("/a", text)]), None);
    assert_eq!(
        lines,
        [
            "/a:7 virtual_server 10.1.7.4 80",
            "/a:2 real_server 10.0.7.1 80",
            "/a:3 weight 1",
            "/a:2 real_server 10.0.7.2 80",
            "/a:3 weight 1",
        ],
        "{report:?}"
    );
}

#[test]
fn recursive_definitions_and_seq_loops_are_rejected() {
    let recursive =
        ["$A=${A}\nx ${A}", "$A=${B}${B}\n$B=${A}${A}\nx ${A}", "$A= \\\n x \\\n $A\n$A"];
    for text in recursive {
        let files = FakeFiles(vec![("/a", Box::leak(text.to_owned().into_boxed_str()))]);
        let (_, report) = preprocess_first_file(&files, None);
        assert!(report.iter().any(|line| line.contains("wrong")), "{text}: {report:?}");
    }
    let (lines, report) =
        preprocess_first_file(&FakeFiles(vec![("/a", "~SEQ(N, 1, 3) x ${N}\ny")]), None);
    assert_eq!(lines, ["/a:2 y"]);
    assert!(report[0].contains("not supported"), "{report:?}");
}

/// Preprocesses `files` and returns the report lines about an exceeded limit.
fn limit_errors(files: Vec<(String, String)>) -> Vec<String> {
    let files = files.into_iter().map(|(name, text)| (&*name.leak(), &*text.leak()));
    let (_, mut report) = preprocess_first_file(&FakeFiles(files.collect()), None);
    report.retain(|line| line.ends_with("the rest is skipped"));
    report
}

#[test]
fn configuration_may_have_500000_lines_and_2000000_words() {
    let errors = |text: String| limit_errors(vec![("/a".to_owned(), text)]);
    let full = "a b c d\n".repeat(500_000);
    assert_eq!(errors(full), [""; 0]);
    let excess = errors("a\n".repeat(500_001));
    assert_matches!(&excess[..], [error] if error.contains("500000 lines"), "{excess:?}");
}

#[test]
fn mutually_including_files_hit_the_expansion_limits() {
    // Unchecked, the work grows with the factorial of the number of files.
    for (size, limit) in [(0, "100000 repeated includes"), (10_000, "bytes from parameters")] {
        let text = format!("include *\n#{}", "-".repeat(size));
        let errors =
            limit_errors((0..8).map(|number| (format!("/d/{number}"), text.clone())).collect());
        assert_matches!(&errors[..], [error] if error.contains(limit), "{errors:?}");
    }
}

#[test]
fn parameters_that_multiply_long_lines_hit_the_byte_limit() {
    let (word, uses) = ("x".repeat(60_000), "$A \\\n".repeat(30));
    let text = format!("$A=$Z={word}\n$B= \\\n{uses}y\n{}", "$B\n".repeat(30));
    let errors = limit_errors(vec![("/a".to_owned(), text)]);
    assert_matches!(&errors[..], [error] if error.contains("bytes from parameters"),
        "{errors:?}");
}

#[test]
fn parameters_that_multiply_words_hit_the_token_limit() {
    let text = format!("$A={}\n{}", "x ".repeat(30_000), "$A\n".repeat(70));
    let errors = limit_errors(vec![("/a".to_owned(), text)]);
    assert_matches!(&errors[..], [error] if error.contains("2000000 words"), "{errors:?}");
}

#[test]
fn a_line_of_dollar_signs_is_read_in_linear_time() {
    // Linear: milliseconds. Quadratic: minutes.
    let text = format!("x {}", "$".repeat(200_000));
    let started_at = std::time::Instant::now();
    assert_eq!(limit_errors(vec![("/a".to_owned(), text)]), Vec::<String>::new());
    assert!(started_at.elapsed().as_secs() < 20, "{:?}", started_at.elapsed());
}

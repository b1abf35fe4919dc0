use lvsmesh_core::document::Value;

use super::*;

const CLEAN: &str = "# café, 2 addresses\nname: \"web ☕\"\nports:\n- 80\n- 443\n";

fn utf16(text: &str, mark: bool, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let mark = if mark { "\u{feff}" } else { "" };
    [mark, text].concat().encode_utf16().flat_map(unit).collect()
}

fn tree(bytes: Vec<u8>) -> Result<Value, String> {
    yaml(&Text::decode(bytes).map_err(|error| error.to_string())?).map_err(|fault| fault.of("f"))
}

#[test]
fn a_file_says_the_same_whatever_it_was_saved_with() {
    let crlf = CLEAN.replace('\n', "\r\n");
    let expected = tree(CLEAN.into()).unwrap();
    #[rustfmt::skip]
    let forms = [
        ("mark",                    format!("\u{feff}{CLEAN}").into_bytes()),
        ("marks between files",     CLEAN.replace("ports", "\u{feff}ports").into_bytes()),
        ("CR LF",                   crlf.clone().into_bytes()),
        ("CR",                      CLEAN.replace('\n', "\r").into_bytes()),
        ("mixed line ends",         CLEAN.replacen('\n', "\r\n", 2).into_bytes()),
        ("no last line end",        CLEAN.trim_end().into()),
        ("UTF-16, mark",            utf16(CLEAN, true, u16::to_le_bytes)),
        ("UTF-16, mark, CR LF",     utf16(&crlf, true, u16::to_le_bytes)),
        ("UTF-16 BE, mark",         utf16(CLEAN, true, u16::to_be_bytes)),
        ("UTF-16",                  utf16(CLEAN, false, u16::to_le_bytes)),
        ("UTF-16 BE",               utf16(CLEAN, false, u16::to_be_bytes)),
    ];
    for (form, bytes) in forms {
        let text = Text::decode(bytes.clone()).unwrap();
        assert_eq!(text.as_str().trim_end(), CLEAN.trim_end(), "{form}");
        assert_eq!(tree(bytes).as_ref(), Ok(&expected), "{form}");
    }
}

#[test]
fn other_encodings_matter_only_where_they_are_used() {
    // "Zürich" in Latin 1, in a comment and in a value.
    let comment = b"# Z\xfcrich\nname: web\n".to_vec();
    assert_eq!(tree(comment), tree(b"name: web\n".to_vec()));
    let both = b"# Z\xfcrich\r\nname: web\r\nsite: Z\xfcrich 2\r\n".to_vec();
    // The comment's word is the value's, and its line is no better.
    assert_eq!(tree(both).unwrap_err(), "f:1: not UTF-8: save the file as UTF-8");
    let value = b"# Gen\xe8ve\rname: web\rsite: Z\xfcrich 2\r".to_vec();
    assert_eq!(tree(value).unwrap_err(), "f:3: not UTF-8: save the file as UTF-8");
    // Text that was damaged before it was saved as UTF-8 is what it is.
    let before = "# \u{fffd}\nsite: Z\u{fffd}rich\n".as_bytes();
    assert!(tree(before.into()).is_ok());
    assert!(tree([b"# \xfc\n", before].concat()).is_ok());
}

#[test]
fn what_is_no_text_is_refused_with_the_reason() {
    let mut cut = utf16(CLEAN, true, u16::to_le_bytes);
    cut.pop();
    for (bytes, why) in [
        (cut, "it is invalid UTF-16: save it as UTF-8"),
        (
            b"name: web\nport: 80\n\0\0\0\0".to_vec(),
            "line 3 has a NUL byte: this is not a text file",
        ),
        (b"\x1f\x8b\x08\0\0\0\0\0".to_vec(), "line 1 has a NUL byte: this is not a text file"),
    ] {
        assert_eq!(Text::decode(bytes).unwrap_err().to_string(), why);
    }
    let endless = read(io::repeat(b'x')).unwrap_err();
    assert_eq!(endless.to_string(), "it is larger than 128 MiB");
    let directory = file(Path::new("/")).unwrap_err();
    assert!(!directory.is_missing());
    assert_eq!(directory.to_string(), "it is a directory");
    assert!(file(Path::new("/no/such/file")).unwrap_err().is_missing());
}

#[test]
fn yaml_may_repeat_itself_often() {
    let shared = (0..2000).map(|_| "- *check\n").collect::<String>();
    let Ok(Value::List(items)) = tree(format!("- &check {{kind: tcp}}\n{shared}").into()) else {
        panic!("a list");
    };
    assert_eq!((items.len(), &items[0]), (2001, &items[2000]));
}

#[test]
fn text_may_come_from_a_web_page() {
    let page = "\u{a0}name:\u{a0}web\u{a0}2\n\u{a0}ports:\n\u{a0} -\u{a0}80\n";
    assert_eq!(tree(page.into()), tree(" name: web\u{a0}2\n ports: [80]\n".into()));
    let fenced = tree(b"```yaml\nname: web\n```\n".to_vec()).unwrap_err();
    assert!(fenced.ends_with("Markdown code fence: remove both ``` lines"), "{fenced}");
}

#[test]
fn aliases_have_a_limit() {
    let mut endless = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..12 {
        let inner = format!("*a{}, ", level - 1).repeat(10);
        endless += &format!("a{level}: &a{level} [{inner}]\n");
    }
    let fault = yaml::repeating(&Text::decode(endless.into()).unwrap(), 1000).unwrap_err();
    assert_eq!(fault.message, "aliases (`*name`) expand to more than 1000 values");
}

#[test]
fn one_file_is_one_document() {
    for whole in
        ["---\nname: web\n", "name: web\n...\n", "name: web\n---\n", "%YAML 1.2\n---\nname: web\n"]
    {
        assert_eq!(tree(whole.into()), tree(b"name: web".to_vec()), "{whole:?}");
    }
    let two = tree(b"---\nname: web\n---\nname: mail\n".to_vec()).unwrap_err();
    assert_eq!(two, "f:3: a second YAML document begins here (`---`): merge them, or remove one");
}

#[test]
fn numbers_that_readers_disagree_about_stay_text() {
    for digits in ["080", "051", "007"] {
        assert_eq!(tree(digits.into()), Ok(Value::from(digits)));
    }
    assert_eq!(tree(b"0".to_vec()), Ok(Value::Integer(0)));
    assert_eq!(tree(b"0.5".to_vec()), Ok(Value::Float(0.5)));
}

#[test]
fn a_fault_in_the_syntax_says_where() {
    let fault = tree(b"name: web\nports: [80\nlast: 1\n".to_vec()).unwrap_err();
    assert!(fault.starts_with("f:") && fault.contains(": not valid YAML: "), "{fault}");
    assert_eq!(fault.lines().count(), 1);
    let text = Text::decode(b"[{\"a\": 1},\n {\"a\" 2}]".to_vec()).unwrap();
    let fault = json(&text).unwrap_err();
    assert_eq!(fault.of("f"), "f:2:7: not valid JSON: expected `:`");
}

#[test]
fn the_alias_limit_counts_bytes() {
    let text = format!("a: &a \"{}\"\nb: [{}]\n", "x".repeat(100_000), "*a, ".repeat(2000));
    let fault = tree(text.into()).map(drop).unwrap_err();
    assert!(fault.ends_with("aliases (`*name`) expand to more than 128 MiB"), "{fault}");
}

use std::assert_matches;

use lvsmesh_core::document::Value;

use super::*;

const NORMALIZED: &str = "# café, 2 addresses\nname: \"web ☕\"\nports:\n- 80\n- 443\n";

fn encode_utf16(text: &str, bom: bool, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    let bom = if bom { "\u{feff}" } else { "" };
    [bom, text].concat().encode_utf16().flat_map(to_bytes).collect()
}

fn parse_yaml_bytes(bytes: Vec<u8>) -> Result<Value, String> {
    yaml(&Text::decode(bytes).map_err(|error| error.to_string())?)
        .map_err(|fault| fault.format_for_file("f"))
}

#[test]
fn all_encodings_and_line_endings_decode_to_the_same_text() {
    let crlf = NORMALIZED.replace('\n', "\r\n");
    let expected = parse_yaml_bytes(NORMALIZED.into()).unwrap();
    #[rustfmt::skip]
    let forms = [
        ("mark",                    format!("\u{feff}{NORMALIZED}").into_bytes()),
        ("marks between files",     NORMALIZED.replace("ports", "\u{feff}ports").into_bytes()),
        ("CR LF",                   crlf.clone().into_bytes()),
        ("CR",                      NORMALIZED.replace('\n', "\r").into_bytes()),
        ("mixed line ends",         NORMALIZED.replacen('\n', "\r\n", 2).into_bytes()),
        ("no last line end",        NORMALIZED.trim_end().into()),
        ("UTF-16, mark",            encode_utf16(NORMALIZED, true, u16::to_le_bytes)),
        ("UTF-16, mark, CR LF",     encode_utf16(&crlf, true, u16::to_le_bytes)),
        ("UTF-16 BE, mark",         encode_utf16(NORMALIZED, true, u16::to_be_bytes)),
    ];
    for (form, bytes) in forms {
        let text = Text::decode(bytes.clone()).unwrap();
        assert_eq!(text.as_str().trim_end(), NORMALIZED.trim_end(), "{form}");
        assert_eq!(parse_yaml_bytes(bytes).as_ref(), Ok(&expected), "{form}");
    }
}

#[test]
fn invalid_utf8_is_rejected_in_values_but_not_in_comments() {
    // "Zürich" in Latin 1, in a comment and in a value.
    let comment = b"# Z\xfcrich\nname: web\n".to_vec();
    assert_eq!(parse_yaml_bytes(comment), parse_yaml_bytes(b"name: web\n".to_vec()));
    let both = b"# Z\xfcrich\r\nname: web\r\nsite: Z\xfcrich 2\r\n".to_vec();
    // The comment contains the same invalid word as the value, so the comment's line is reported.
    assert_eq!(parse_yaml_bytes(both).unwrap_err(), "f:1: not UTF-8: save the file as UTF-8");
    let value = b"# Gen\xe8ve\rname: web\rsite: Z\xfcrich 2\r".to_vec();
    assert_eq!(parse_yaml_bytes(value).unwrap_err(), "f:3: not UTF-8: save the file as UTF-8");
    // A replacement character that was saved as valid UTF-8 is accepted.
    let already_replaced = "# \u{fffd}\nsite: Z\u{fffd}rich\n".as_bytes();
    assert!(parse_yaml_bytes(already_replaced.into()).is_ok());
}

#[test]
fn comment_in_gbk_is_ignored() {
    // The last byte of the comment is a backslash in ASCII.
    let comment = b"name: web # \xd6\xf7\xbb\xfa\xd5\x5c\nport: 80\n".to_vec();
    assert_eq!(parse_yaml_bytes(comment), parse_yaml_bytes(b"name: web\nport: 80\n".to_vec()));
}

#[test]
fn invalid_utf8_is_rejected_in_a_value_with_escapes() {
    for password in [&b"\"s\xfc\\\"d\""[..], b"'s\xfc''d'", b"\"s\xfc\\u0064\""] {
        let error = parse_yaml_bytes([b"name: web\npassword: ", password].concat()).unwrap_err();
        assert_eq!(error, "f:2: not UTF-8: save the file as UTF-8");
    }
}

#[test]
fn non_text_input_is_rejected_with_a_reason() {
    let mut truncated = encode_utf16(NORMALIZED, true, u16::to_le_bytes);
    truncated.pop();
    let nul = "has a NUL byte: this is not a text file, or it is UTF-16 without a byte order mark";
    for (bytes, expected) in [
        (truncated, "it is invalid UTF-16: save it as UTF-8".to_owned()),
        (b"name: web\nport: 80\n\0\0\0\0".to_vec(), format!("line 3 {nul}")),
        (b"\x1f\x8b\x08\0\0\0\0\0".to_vec(), format!("line 1 {nul}")),
        (encode_utf16(NORMALIZED, false, u16::to_le_bytes), format!("line 1 {nul}")),
        (encode_utf16(NORMALIZED, false, u16::to_be_bytes), format!("line 1 {nul}")),
    ] {
        assert_eq!(Text::decode(bytes).unwrap_err().to_string(), expected);
    }
    let endless = read_text(io::repeat(b'x')).unwrap_err();
    assert_eq!(endless.to_string(), "it is larger than 128 MiB");
    let directory = file(Path::new("/")).unwrap_err();
    assert!(!directory.is_missing());
    assert_eq!(directory.to_string(), "it is a directory");
    assert!(file(Path::new("/no/such/file")).unwrap_err().is_missing());
}

#[test]
fn yaml_with_thousands_of_aliases_is_accepted() {
    let aliases = (0..2000).map(|_| "- *check\n").collect::<String>();
    let Ok(Value::List(items)) =
        parse_yaml_bytes(format!("- &check {{kind: tcp}}\n{aliases}").into())
    else {
        panic!("a list");
    };
    assert_eq!((items.len(), &items[0]), (2001, &items[2000]));
}

#[test]
fn no_break_spaces_are_normalized_and_code_fences_rejected() {
    let pasted = "\u{a0}name:\u{a0}web\u{a0}2\n\u{a0}ports:\n\u{a0} -\u{a0}80\n";
    assert_eq!(
        parse_yaml_bytes(pasted.into()),
        parse_yaml_bytes(" name: web\u{a0}2\n ports: [80]\n".into())
    );
    let fenced = parse_yaml_bytes(b"```yaml\nname: web\n```\n".to_vec()).unwrap_err();
    assert!(fenced.ends_with("Markdown code fence: remove both ``` lines"), "{fenced}");
}

#[test]
fn exponential_alias_expansion_is_rejected() {
    let mut nested_aliases = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..12 {
        let inner = format!("*a{}, ", level - 1).repeat(10);
        nested_aliases += &format!("a{level}: &a{level} [{inner}]\n");
    }
    let fault = yaml::yaml_with_alias_limit(&Text::decode(nested_aliases.into()).unwrap(), 1000)
        .unwrap_err();
    assert_eq!(fault.message, "aliases (`*name`) expand to more than 1000 values");
}

#[test]
fn second_yaml_document_is_rejected() {
    for single in
        ["---\nname: web\n", "name: web\n...\n", "name: web\n---\n", "%YAML 1.2\n---\nname: web\n"]
    {
        assert_eq!(
            parse_yaml_bytes(single.into()),
            parse_yaml_bytes(b"name: web".to_vec()),
            "{single:?}"
        );
    }
    let error = parse_yaml_bytes(b"---\nname: web\n---\nname: mail\n".to_vec()).unwrap_err();
    assert_eq!(error, "f:3: a second YAML document begins here (`---`): merge them, or remove one");
}

#[test]
fn numbers_with_leading_zeros_are_parsed_as_strings() {
    for digits in ["080", "051", "007"] {
        assert_eq!(parse_yaml_bytes(digits.into()), Ok(Value::from(digits)));
    }
    assert_eq!(parse_yaml_bytes(b"0".to_vec()), Ok(Value::Integer(0)));
    assert_eq!(parse_yaml_bytes(b"0.5".to_vec()), Ok(Value::Float(0.5)));
}

#[test]
fn syntax_error_includes_its_location() {
    let fault = parse_yaml_bytes(b"name: web\nports: [80\nlast: 1\n".to_vec()).unwrap_err();
    assert!(fault.starts_with("f:") && fault.contains(": not valid YAML: "), "{fault}");
    assert_eq!(fault.lines().count(), 1);
    let text = Text::decode(b"[{\"a\": 1},\n {\"a\" 2}]".to_vec()).unwrap();
    let fault = json(&text).unwrap_err();
    assert_eq!(fault.format_for_file("f"), "f:2:7: not valid JSON: expected `:`");
}

#[test]
fn alias_expansion_over_the_byte_limit_is_rejected() {
    let text = format!("a: &a \"{}\"\nb: [{}]\n", "x".repeat(100_000), "*a, ".repeat(2000));
    let fault = parse_yaml_bytes(text.into()).map(drop).unwrap_err();
    assert!(fault.ends_with("aliases (`*name`) expand to more than 128 MiB"), "{fault}");
}

#[test]
fn aliases_may_expand_to_exactly_the_limits() {
    let values = |count: usize| {
        let text = Text::decode(format!("[&a x, {}]", "*a, ".repeat(count)).into()).unwrap();
        yaml::yaml_with_alias_limit(&text, 1000)
    };
    assert!(values(1000).is_ok());
    assert!(values(1001).is_err());
    let text = format!("[&a {}, {}]", "x".repeat(1 << 17), "*a, ".repeat(1 << 10));
    assert_eq!(parse_yaml_bytes(text.into()).map(drop), Ok(()));
}

#[test]
fn input_of_128_mib_is_the_largest_that_is_read() {
    // NULs are rejected before the text is normalized, which keeps the test short.
    let read = |length: u64| read_text(io::repeat(0).take(length)).map(drop);
    assert_matches!(read(128 << 20), Err(Unreadable::Binary(1)));
    assert_matches!(read((128 << 20) + 1), Err(Unreadable::Long));
}

//! Quoting for commands that are printed for a user to run.

/// Returns `text` as one word of a POSIX shell.
#[must_use]
pub fn quote(text: &str) -> String {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_./+:@%".contains(it);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_text_with_special_characters_is_quoted() {
        assert_eq!(
            ["/opt/check.sh", "", "it's; id"].map(super::quote),
            ["/opt/check.sh", "''", r"'it'\''s; id'"]
        );
    }
}

//! Released names of methods that have been renamed.

use crate::text::{SyntaxError, Text};

#[doc(hidden)]
impl Text {
    pub fn damaged(&self, part: &str) -> Option<usize> {
        self.invalid_utf8_line(part)
    }
}

#[doc(hidden)]
impl SyntaxError {
    pub fn of(&self, name: &str) -> String {
        self.format_for_file(name)
    }
}

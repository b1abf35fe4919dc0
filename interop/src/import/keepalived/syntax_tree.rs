//! The syntax tree of a keepalived configuration: statements and their blocks.

use super::lex::Token;
use crate::import::report::Place;

/// Maximum block nesting, which bounds the recursion over the tree. keepalived's own blocks nest five deep.
const MAX_BLOCK_DEPTH: usize = 32;

/// One statement, with the block that follows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Node {
    /// The statement ID, unique within one import.
    pub id: usize,
    pub place: Place,
    /// The keyword and its values. Never empty.
    pub words: Vec<String>,
    /// Whether a block follows, even an empty one.
    pub has_block: bool,
    pub children: Vec<Self>,
}

impl Node {
    /// Returns the last statement in the block that has `keyword`, which overrides the others.
    pub(super) fn child(&self, keyword: &str) -> Option<&Self> {
        self.children.iter().rfind(|node| node.keyword() == keyword)
    }

    pub(super) fn keyword(&self) -> &str {
        self.words.first().map_or("", String::as_str)
    }

    /// Returns the `n`th value after the keyword, counting from 1.
    pub(super) fn value(&self, n: usize) -> Option<&str> {
        self.words.get(n).map(String::as_str)
    }

    /// Returns the statement as written, with whitespace normalized and secrets redacted.
    pub(super) fn text(&self) -> String {
        if matches!(self.keyword(), "auth_pass" | "password" | "key") && self.words.len() > 1 {
            return format!("{} …", self.keyword());
        }
        self.words.join(" ")
    }
}

/// Builds the syntax tree line by line.
#[derive(Debug, Default)]
pub(super) struct Builder {
    top_level_statements: Vec<Node>,
    /// The stack of unclosed blocks, each with its children so far.
    open_blocks: Vec<Node>,
    /// Number of unclosed blocks nested deeper than `MAX_BLOCK_DEPTH`.
    excess_depth: usize,
    next_statement_id: usize,
}

/// An unmatched or misplaced brace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SyntaxError {
    pub place: Place,
    pub brace: &'static str,
    pub reason: String,
    /// Whether keepalived reads the same blocks in spite of the error.
    pub is_tolerated: bool,
}

impl Builder {
    pub(super) fn with_first_statement_id(next_statement_id: usize) -> Self {
        Self { next_statement_id, ..Self::default() }
    }

    pub(super) fn push_line(&mut self, place: &Place, tokens: Vec<Token>) -> Vec<SyntaxError> {
        let mut errors = Vec::new();
        let mut words = Vec::new();
        for token in tokens {
            match token {
                Token::Word(word) => words.push(word),
                Token::OpenBrace => {
                    self.flush_statement(place, &mut words);
                    errors.extend(self.open_block(place));
                }
                Token::CloseBrace => {
                    self.flush_statement(place, &mut words);
                    errors.extend(self.close_block(place));
                }
            }
        }
        self.flush_statement(place, &mut words);
        errors
    }

    /// Closes any open blocks. Returns the top-level statements, an error per unclosed block, and the next free ID.
    pub(super) fn finish(mut self) -> (Vec<Node>, Vec<SyntaxError>, usize) {
        let mut errors = Vec::new();
        while let Some(node) = self.open_blocks.pop() {
            errors.push(SyntaxError {
                place: node.place.clone(),
                brace: "{",
                reason: format!("the block of `{}` is never closed", node.keyword()),
                is_tolerated: true,
            });
            self.current_block_statements().push(node);
        }
        (self.top_level_statements, errors, self.next_statement_id)
    }

    fn current_block_statements(&mut self) -> &mut Vec<Node> {
        match self.open_blocks.last_mut() {
            Some(parent) => &mut parent.children,
            None => &mut self.top_level_statements,
        }
    }

    fn flush_statement(&mut self, place: &Place, words: &mut Vec<String>) {
        if words.is_empty() {
            return;
        }
        let node = Node {
            id: self.next_statement_id,
            place: place.clone(),
            words: std::mem::take(words),
            has_block: false,
            children: Vec::new(),
        };
        self.next_statement_id += 1;
        self.current_block_statements().push(node);
    }

    /// Opens the block of the most recent statement, which may be on an earlier line.
    fn open_block(&mut self, place: &Place) -> Option<SyntaxError> {
        let is_tolerated = self.open_blocks.is_empty();
        let syntax_error = |reason: String| {
            Some(SyntaxError { place: place.clone(), brace: "{", reason, is_tolerated })
        };
        if self.excess_depth > 0 || self.open_blocks.len() >= MAX_BLOCK_DEPTH {
            self.excess_depth += 1;
            return syntax_error(format!("blocks are nested more than {MAX_BLOCK_DEPTH} deep"));
        }
        match self.current_block_statements().pop() {
            Some(mut node) if !node.has_block => {
                node.has_block = true;
                self.open_blocks.push(node);
                None
            }
            other => {
                self.current_block_statements().extend(other);
                syntax_error("a block without a keyword".to_owned())
            }
        }
    }

    fn close_block(&mut self, place: &Place) -> Option<SyntaxError> {
        if self.excess_depth > 0 {
            self.excess_depth -= 1;
            return None;
        }
        match self.open_blocks.pop() {
            Some(node) => {
                self.current_block_statements().push(node);
                None
            }
            None => Some(SyntaxError {
                place: place.clone(),
                brace: "}",
                reason: "unmatched closing brace".to_owned(),
                is_tolerated: true,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::import::keepalived::lex;

    fn parse_and_render(text: &str) -> (String, Vec<String>) {
        let file: Arc<str> = "f".into();
        let mut builder = Builder::default();
        let mut errors = Vec::new();
        for (index, line) in text.lines().enumerate() {
            let (tokens, _) = lex::tokenize(line);
            errors.extend(builder.push_line(&Place::new(&file, index + 1), tokens));
        }
        let (nodes, unclosed, _) = builder.finish();
        errors.extend(unclosed);
        let errors = errors
            .into_iter()
            .map(|SyntaxError { place, brace, reason, .. }| format!("{place} {brace} {reason}"))
            .collect();
        (nodes.iter().map(render_node).collect::<Vec<_>>().join("; "), errors)
    }

    fn render_node(node: &Node) -> String {
        let inner: Vec<_> = node.children.iter().map(render_node).collect();
        let block =
            if node.has_block { format!(" {{{}}}", inner.join("; ")) } else { String::new() };
        format!("{}@{}{block}", node.text(), node.place.line)
    }

    #[test]
    fn opening_brace_may_be_on_the_same_or_next_line() {
        #[rustfmt::skip]
        let cases = [
            ("a 1 {\n b 2\n c {\n }\n}\nd",    "a 1@1 {b 2@2; c@3 {}}; d@6"),
            ("a 1\n{\n b 2 }\nd",             "a 1@1 {b 2@3}; d@4"),
            ("a { b 2 }\nd",                  "a@1 {b 2@1}; d@2"),
            ("a {\n} b {\n}",                 "a@1 {}; b@2 {}"),
            ("auth_pass secret",              "auth_pass …@1"),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_and_render(text), (expected.to_owned(), vec![]), "{text}");
        }
    }

    #[test]
    fn unmatched_braces_are_reported() {
        let (tree, errors) = parse_and_render("{\na {\n} {\n}\n}\nb {\n c {");
        assert_eq!(tree, "a@2 {}; b@6 {c@7 {}}");
        assert_eq!(
            errors,
            [
                "f:1 { a block without a keyword",
                "f:3 { a block without a keyword",
                // These close the two blocks that were rejected above.
                "f:4 } unmatched closing brace",
                "f:5 } unmatched closing brace",
                "f:7 { the block of `c` is never closed",
                "f:6 { the block of `b` is never closed",
            ]
        );
    }

    #[test]
    fn block_nesting_depth_is_limited() {
        let (tree, errors) = parse_and_render(&"a {\n".repeat(100_000));
        let depths = tree.bytes().scan(0usize, |depth, byte| {
            match byte {
                b'{' => *depth += 1,
                b'}' => *depth -= 1,
                _ => {}
            }
            Some(*depth)
        });
        assert_eq!(depths.max(), Some(MAX_BLOCK_DEPTH));
        assert!(errors[0].contains("more than 32 deep"), "{}", errors[0]);
    }
}

//! The regular expression of `check.body`.
//!
//! It has the syntax of the `regex` crate without Unicode properties, nested classes and operations on classes. `.` and
//! negated classes match a whole character, but `\d`, `\s`, `\w`, `\b` and `(?i)` know only ASCII. Documents depend on
//! these rules, and no setting of the crate has them, so this module translates the parsed expression itself.

use regex_automata::meta::Regex;
use regex_syntax::ast::{self, AssertionKind, Ast, ClassSet, ClassSetItem, Flag};
use regex_syntax::hir::translate::TranslatorBuilder;
use regex_syntax::hir::{
    Class, ClassUnicode, ClassUnicodeRange, Dot, Hir, HirKind, Look, Repetition,
};

/// Maximum size in bytes of an automaton with a state for each character, class, assertion and choice.
const MAX_SIZE: u64 = 10 << 20;
const STATE_SIZE: u64 = 32;
/// What a choice, or each range of a class, adds to its state.
const BRANCH_SIZE: u64 = 8;

/// Maximum depth of groups, repetitions, sequences and alternatives.
const MAX_DEPTH: usize = 50;

/// Why a text is no valid pattern.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPattern {
    #[error("{0}")]
    Syntax(String),
    #[error("{0} are not supported")]
    Unsupported(&'static str),
    #[error("its repetitions are too long, or it is nested too deeply")]
    TooLarge,
}

/// A compiled pattern.
#[derive(Clone, Debug)]
pub struct BodyPattern(Regex);

impl BodyPattern {
    /// Compiles `pattern`.
    ///
    /// # Errors
    ///
    /// If [`validate`] fails.
    pub fn new(pattern: &str) -> Result<Self, InvalidPattern> {
        let regex = Regex::builder()
            .configure(Regex::config().nfa_size_limit(None))
            .build_from_hir(&parse(pattern)?);
        regex.map(Self).map_err(|error| InvalidPattern::Syntax(error.to_string()))
    }

    /// Whether the pattern matches anywhere in `page`. Invalid UTF-8 reads as U+FFFD.
    #[must_use]
    pub fn is_match(&self, page: &[u8]) -> bool {
        match std::str::from_utf8(page) {
            Ok(text) => self.0.is_match(text),
            Err(_) => self.0.is_match(&*String::from_utf8_lossy(page)),
        }
    }
}

/// Checks `pattern` without compiling it.
///
/// # Errors
///
/// If it is invalid.
pub fn validate(pattern: &str) -> Result<(), InvalidPattern> {
    parse(pattern).map(drop)
}

fn parse(pattern: &str) -> Result<Hir, InvalidPattern> {
    let parsed = ast::parse::Parser::new().parse(pattern);
    let parsed = parsed.map_err(|error| InvalidPattern::Syntax(error.kind().to_string()))?;
    let translated = Flags::default().translate(&parsed)?;
    if size(&translated) > MAX_SIZE || depth(&parsed) > MAX_DEPTH {
        return Err(InvalidPattern::TooLarge);
    }
    Ok(translated)
}

fn size(expression: &Hir) -> u64 {
    match expression.kind() {
        HirKind::Literal(text) => {
            STATE_SIZE * String::from_utf8_lossy(&text.0).chars().count() as u64
        }
        HirKind::Class(Class::Unicode(it)) => STATE_SIZE + BRANCH_SIZE * it.ranges().len() as u64,
        HirKind::Repetition(it) => {
            let copies = it.max.unwrap_or(it.min).max(1);
            let choices = u64::from(copies - it.min) * (STATE_SIZE + BRANCH_SIZE);
            size(&it.sub).saturating_mul(copies.into()).saturating_add(choices)
        }
        HirKind::Concat(all) | HirKind::Alternation(all) => {
            all.iter().map(size).fold(0, u64::saturating_add)
        }
        HirKind::Capture(it) => size(&it.sub),
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => STATE_SIZE,
    }
}

fn depth(expression: &Ast) -> usize {
    let deepest = |all: &[Ast]| all.iter().map(depth).max().unwrap_or_default();
    match expression {
        Ast::Concat(it) => 1 + deepest(&it.asts),
        Ast::Alternation(it) => 1 + deepest(&it.asts),
        Ast::Repetition(it) => 1 + depth(&it.ast),
        Ast::Group(it) => usize::from(it.is_capturing()) + depth(&it.ast),
        Ast::Empty(_)
        | Ast::Flags(_)
        | Ast::Literal(_)
        | Ast::Dot(_)
        | Ast::Assertion(_)
        | Ast::ClassUnicode(_)
        | Ast::ClassPerl(_)
        | Ast::ClassBracketed(_) => 0,
    }
}

/// The flags that are in force at one place of a pattern.
#[derive(Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct Flags {
    ignores_case: bool,
    is_multi_line: bool,
    dot_matches_newline: bool,
    is_crlf: bool,
}

impl Flags {
    fn set(&mut self, flags: &ast::Flags) {
        for (flag, value) in [
            (Flag::CaseInsensitive, &mut self.ignores_case),
            (Flag::MultiLine, &mut self.is_multi_line),
            (Flag::DotMatchesNewLine, &mut self.dot_matches_newline),
            (Flag::CRLF, &mut self.is_crlf),
        ] {
            *value = flags.flag_state(flag).unwrap_or(*value);
        }
    }

    /// Omits captures and greed, which do not decide whether a page matches.
    fn translate(&mut self, expression: &Ast) -> Result<Hir, InvalidPattern> {
        let mut translate_all = |all: &[Ast]| -> Result<Vec<Hir>, InvalidPattern> {
            all.iter().map(|it| self.translate(it)).collect()
        };
        Ok(match expression {
            Ast::Concat(it) => Hir::concat(translate_all(&it.asts)?),
            Ast::Alternation(it) => Hir::alternation(translate_all(&it.asts)?),
            Ast::Empty(_) => Hir::empty(),
            Ast::Flags(it) => {
                self.set(&it.flags);
                Hir::empty()
            }
            Ast::Group(group) => {
                let mut inner = *self;
                if let Some(flags) = group.flags() {
                    inner.set(flags);
                }
                inner.translate(&group.ast)?
            }
            Ast::Repetition(it) => {
                let (min, max) = repetition_bounds(&it.op.kind);
                let sub = Box::new(self.translate(&it.ast)?);
                Hir::repetition(Repetition { min, max, greedy: true, sub })
            }
            Ast::Dot(_) if self.dot_matches_newline => Hir::dot(Dot::AnyChar),
            Ast::Dot(_) if self.is_crlf => Hir::dot(Dot::AnyCharExceptCRLF),
            Ast::Dot(_) => Hir::dot(Dot::AnyCharExceptLF),
            Ast::Assertion(it) => Hir::look(self.assertion(&it.kind)),
            Ast::Literal(it) => self.class(&ClassSetItem::Literal((**it).clone()), false)?,
            Ast::ClassPerl(it) => self.class(&ClassSetItem::Perl((**it).clone()), false)?,
            Ast::ClassUnicode(it) => self.class(&ClassSetItem::Unicode((**it).clone()), false)?,
            Ast::ClassBracketed(it) => match &it.kind {
                ClassSet::Item(item) => self.class(item, it.negated)?,
                ClassSet::BinaryOp(_) => {
                    return Err(InvalidPattern::Unsupported("`&&`, `--` and `~~` in a class"));
                }
            },
        })
    }

    const fn assertion(self, kind: &AssertionKind) -> Look {
        use AssertionKind as Kind;
        match kind {
            Kind::StartLine if self.is_multi_line && self.is_crlf => Look::StartCRLF,
            Kind::EndLine if self.is_multi_line && self.is_crlf => Look::EndCRLF,
            Kind::StartLine if self.is_multi_line => Look::StartLF,
            Kind::EndLine if self.is_multi_line => Look::EndLF,
            Kind::StartLine | Kind::StartText => Look::Start,
            Kind::EndLine | Kind::EndText => Look::End,
            Kind::WordBoundary => Look::WordAscii,
            Kind::NotWordBoundary => Look::WordAsciiNegate,
            Kind::WordBoundaryStart | Kind::WordBoundaryStartAngle => Look::WordStartAscii,
            Kind::WordBoundaryEnd | Kind::WordBoundaryEndAngle => Look::WordEndAscii,
            Kind::WordBoundaryStartHalf => Look::WordStartHalfAscii,
            Kind::WordBoundaryEndHalf => Look::WordEndHalfAscii,
        }
    }

    fn class(self, item: &ClassSetItem, is_negated: bool) -> Result<Hir, InvalidPattern> {
        let mut class = characters(item)?;
        if self.ignores_case {
            let other_cases: Vec<_> = class.iter().filter_map(|range| other_case(*range)).collect();
            class.union(&ClassUnicode::new(other_cases));
        }
        if is_negated {
            class.negate();
        }
        Ok(Hir::class(Class::Unicode(class)))
    }
}

/// Returns the capitals of the small ASCII letters in `range`. If it has none, returns the small letters of its capitals.
fn other_case(range: ClassUnicodeRange) -> Option<ClassUnicodeRange> {
    let convert = |first: char, last: char, to: fn(&char) -> char| {
        let (start, end) = (range.start().max(first), range.end().min(last));
        (start <= end).then(|| ClassUnicodeRange::new(to(&start), to(&end)))
    };
    convert('a', 'z', char::to_ascii_uppercase)
        .or_else(|| convert('A', 'Z', char::to_ascii_lowercase))
}

const fn repetition_bounds(kind: &ast::RepetitionKind) -> (u32, Option<u32>) {
    use ast::{RepetitionKind as Kind, RepetitionRange as Range};
    match *kind {
        Kind::ZeroOrOne => (0, Some(1)),
        Kind::ZeroOrMore => (0, None),
        Kind::OneOrMore => (1, None),
        Kind::Range(Range::Exactly(count)) => (count, Some(count)),
        Kind::Range(Range::AtLeast(min)) => (min, None),
        Kind::Range(Range::Bounded(min, max)) => (min, Some(max)),
    }
}

fn characters(item: &ClassSetItem) -> Result<ClassUnicode, InvalidPattern> {
    let range = |start, end| ClassUnicode::new([ClassUnicodeRange::new(start, end)]);
    Ok(match item {
        ClassSetItem::Empty(_) => ClassUnicode::empty(),
        ClassSetItem::Literal(it) => range(it.c, it.c),
        ClassSetItem::Range(it) => range(it.start.c, it.end.c),
        ClassSetItem::Ascii(it) => posix_class(it.clone()),
        ClassSetItem::Perl(it) => {
            let kind = match it.kind {
                ast::ClassPerlKind::Digit => ast::ClassAsciiKind::Digit,
                ast::ClassPerlKind::Space => ast::ClassAsciiKind::Space,
                ast::ClassPerlKind::Word => ast::ClassAsciiKind::Word,
            };
            posix_class(ast::ClassAscii { span: it.span, kind, negated: it.negated })
        }
        ClassSetItem::Union(union) => {
            let mut all = ClassUnicode::empty();
            for item in &union.items {
                all.union(&characters(item)?);
            }
            all
        }
        ClassSetItem::Unicode(_) => return Err(InvalidPattern::Unsupported("Unicode classes")),
        ClassSetItem::Bracketed(_) => return Err(InvalidPattern::Unsupported("nested classes")),
    })
}

/// Returns the characters of a class such as `[:alpha:]`.
fn posix_class(class: ast::ClassAscii) -> ClassUnicode {
    let (span, kind) = (class.span, ClassSet::Item(ClassSetItem::Ascii(class)));
    let bracketed = Ast::class_bracketed(ast::ClassBracketed { span, negated: false, kind });
    match TranslatorBuilder::new().build().translate("", &bracketed).map(Hir::into_kind) {
        Ok(HirKind::Class(Class::Unicode(characters))) => characters,
        _ => unreachable!("each of these classes has several characters, and needs no table"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    #[rustfmt::skip]
    const PATTERN_PARTS: &[&str] = &[
        "a", "K", "s", "é", "É", "1", " ", "_", "-", "#", "\n", ".", "^", "$", "|", "*", "+", "?", "{2}", "{1,}", "{0, 2}",
        "(", ")", "(?:", "(?i:", "(?-i:", "(?<n>", "(?i)", "(?m)", "(?s)", "(?mR)", "(?x)", "(?U)", "(?-u)",
        "[", "]", "[^", "[a-z]", "[^k]", "[X-c]", "[à-ÿ]", "[[:upper:]]", "[[:^lower:]]", r"[^\W\d]", "&&", "[a[b]]",
        r"\d", r"\D", r"\s", r"\S", r"\w", r"\W", r"\b", r"\B", r"\<", r"\>", r"\b{start-half}", r"\b{end-half}",
        r"\A", r"\z", r"\r", r"\xE9", r"\x{FFFD}", r"\pL", r"\1",
    ];

    #[rustfmt::skip]
    const PAGE_PARTS: &[&[u8]] = &[
        b"a", b"A", b"k", b"K", b"s", b"x", b"1", b" ", b"_", b"-", b"\n", b"\r", b"\xe9", "é".as_bytes(), "É".as_bytes(),
        "\u{212a}".as_bytes(), "\u{17f}".as_bytes(), "\u{663}".as_bytes(), "\u{a0}".as_bytes(),
    ];

    /// `regex-lite` defines the meaning of the patterns in stored documents.
    #[test]
    fn patterns_are_valid_and_match_as_in_regex_lite() {
        let pattern = prop::collection::vec(select(PATTERN_PARTS), 1..6).prop_map(|it| it.concat());
        let page = prop::collection::vec(select(PAGE_PARTS), 0..4).prop_map(|it| it.concat());
        let repeated_flag = regex_lite::Regex::new(r"\(\?[-a-zA-Z]+\)(\s|#.*)*[*+?{]").unwrap();
        let config = ProptestConfig::with_cases(4000);
        proptest!(config, |(pattern in pattern, pages in prop::collection::vec(page, 20))| {
            let (own, reference) = (BodyPattern::new(&pattern), regex_lite::Regex::new(&pattern));
            // regex-lite applies a repetition after a flag to what precedes the flag.
            let is_repeated_flag = repeated_flag.is_match(&pattern);
            prop_assume!(!is_repeated_flag);
            prop_assert_eq!(own.is_ok(), reference.is_ok(), "{:?}", own.err());
            if let (Ok(own), Ok(reference)) = (own, reference) {
                for page in pages {
                    let text = String::from_utf8_lossy(&page);
                    prop_assert_eq!(own.is_match(&page), reference.is_match(&text), "{:?}", text);
                }
            }
        });
    }

    #[test]
    fn invalid_pattern_is_refused_with_its_cause() {
        for (pattern, cause) in [
            ("(up", "unclosed group"),
            (r"\pL", "Unicode classes are not supported"),
            ("[a[b]]", "nested classes are not supported"),
            ("(a{1000}){1000}", "its repetitions are too long, or it is nested too deeply"),
        ] {
            assert_eq!(validate(pattern).unwrap_err().to_string(), cause);
        }
    }

    #[test]
    fn limits_are_those_of_regex_lite() {
        let nested = |depth| "(".repeat(depth) + "a" + &")".repeat(depth);
        for (largest, too_large) in [
            ("(?:a{1000}){327}".to_owned(), "(?:a{1000}){328}".to_owned()),
            (".{0,119000}".to_owned(), ".{0,120000}".to_owned()),
            (nested(50), nested(51)),
        ] {
            let verdicts = |it: &str| [validate(it).is_ok(), regex_lite::Regex::new(it).is_ok()];
            assert_eq!(
                [verdicts(&largest), verdicts(&too_large)],
                [[true; 2], [false; 2]],
                "{largest}"
            );
        }
    }
}

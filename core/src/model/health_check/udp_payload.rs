//! Datagrams, as people write them: text, or hexadecimal digits after `0x`.

use std::fmt;

/// A datagram, and the answer that is well.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Exchange {
    /// A [`Pattern`] without gaps. Default one line feed.
    pub payload: String,
    /// The [`Pattern`] that an answer begins with; empty: any answer. `None`: none has to come.
    pub reply: Option<String>,
}

impl Default for Exchange {
    fn default() -> Self {
        Self { payload: "\n".to_owned(), reply: None }
    }
}

/// Bytes, some of whose halves may be anything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pattern(Vec<[Option<u8>; 2]>);

impl Pattern {
    /// Reads `text`, `0x74657874` or `0x74 65 XX`, where `X` is any digit. `None`: what follows `0x` are no pairs of digits.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let Some(digits) = text.strip_prefix("0x") else {
            let halves = |byte: u8| [Some(byte >> 4), Some(byte & 0xf)];
            return Some(Self(text.bytes().map(halves).collect()));
        };
        let half = |digit: char| match digit {
            'x' | 'X' => Some(None),
            digit => Some(Some(u8::try_from(digit.to_digit(16)?).ok()?)),
        };
        let halves: Vec<_> =
            digits.chars().filter(|c| *c != ' ').map(half).collect::<Option<_>>()?;
        let (pairs, rest) = halves.as_chunks();
        rest.is_empty().then(|| Self(pairs.to_vec()))
    }

    /// The bytes, if none of them may be anything.
    #[must_use]
    pub fn bytes(&self) -> Option<Vec<u8>> {
        self.0.iter().map(|[high, low]| Some((*high)? << 4 | (*low)?)).collect()
    }

    /// How many bytes it has.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has no bytes, and every datagram begins with it.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a datagram begins with it.
    #[must_use]
    pub fn begins(&self, datagram: &[u8]) -> bool {
        let same = |half: Option<u8>, found: u8| half.is_none_or(|half| half == found);
        datagram.len() >= self.0.len()
            && self
                .0
                .iter()
                .zip(datagram)
                .all(|([high, low], byte)| same(*high, byte >> 4) && same(*low, byte & 0xf))
    }
}

impl fmt::Display for Pattern {
    /// `746578XX`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().flatten().try_for_each(|half| match half {
            Some(half) => write!(f, "{half:X}"),
            None => write!(f, "X"),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_pattern_is_text_or_digits() {
        #[rustfmt::skip]
        let cases = [
            ("ping",       Some("70696E67")),
            ("",           Some("")),
            ("0X41",       Some("30583431")),
            ("0x",         Some("")),
            ("0x0a 1B 2c", Some("0A1B2C")),
            ("0x0xX1",     Some("0XX1")),
            ("0x123",      None),
            ("0x1g",       None),
            ("0xä0",       None),
        ];
        for (text, digits) in cases {
            assert_eq!(Pattern::read(text).map(|it| it.to_string()).as_deref(), digits, "{text}");
        }
        let pattern = Pattern::read("0x41X2").unwrap();
        assert_eq!((pattern.len(), pattern.bytes()), (2, None));
        let datagrams: [(&[u8], bool); 5] =
            [(b"A2", true), (b"Abc", true), (b"A", false), (b"AC", false), (b"", false)];
        for (datagram, begins) in datagrams {
            assert_eq!(pattern.begins(datagram), begins, "{datagram:?}");
        }
    }

    proptest! {
        #[test]
        fn bytes_are_read_back(bytes in proptest::collection::vec(any::<u8>(), 0..20), text in ".{0,9}") {
            let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            let pattern = Pattern::read(&format!("0x{digits}")).unwrap();
            prop_assert!(pattern.begins(&bytes));
            prop_assert_eq!(pattern.bytes(), Some(bytes));
            if let Some(pattern) = Pattern::read(&text) {
                prop_assert_eq!(Pattern::read(&format!("0x{pattern}")), Some(pattern));
            }
        }
    }
}

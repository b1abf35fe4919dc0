//! Payloads of UDP health checks, written as text or as hexadecimal digits after `0x`.

use std::fmt;

/// The payload and the expected reply of a UDP health check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Exchange {
    /// The bytes to send, as a [`Pattern`] without wildcards. Default one line feed.
    pub payload: String,
    /// The [`Pattern`] that the reply must start with. Empty accepts any reply, and `None` requires no reply.
    pub reply: Option<String>,
}

impl Default for Exchange {
    fn default() -> Self {
        Self { payload: "\n".to_owned(), reply: None }
    }
}

/// A byte pattern in which any nibble may be a wildcard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pattern(Vec<[Option<u8>; 2]>);

impl Pattern {
    /// Parses `text`, `0x74657874` or `0x74 65 XX`, where `X` is a wildcard. Returns `None` if `0x` is not followed by
    /// pairs of hexadecimal digits.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let Some(digits) = text.strip_prefix("0x") else {
            let nibbles = |byte: u8| [Some(byte >> 4), Some(byte & 0xf)];
            return Some(Self(text.bytes().map(nibbles).collect()));
        };
        let parse_nibble = |digit: char| match digit {
            'x' | 'X' => Some(None),
            digit => Some(Some(u8::try_from(digit.to_digit(16)?).ok()?)),
        };
        let nibbles: Vec<_> =
            digits.chars().filter(|c| *c != ' ').map(parse_nibble).collect::<Option<_>>()?;
        let (pairs, rest) = nibbles.as_chunks();
        rest.is_empty().then(|| Self(pairs.to_vec()))
    }

    /// Returns the bytes, or `None` if the pattern has a wildcard.
    #[must_use]
    pub fn bytes(&self) -> Option<Vec<u8>> {
        self.0.iter().map(|[high, low]| Some((*high)? << 4 | (*low)?)).collect()
    }

    #[must_use]
    pub const fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the pattern is empty, and thus matches every datagram.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `datagram` starts with this pattern.
    #[must_use]
    pub fn is_prefix_of(&self, datagram: &[u8]) -> bool {
        let nibble_matches =
            |nibble: Option<u8>, actual: u8| nibble.is_none_or(|nibble| nibble == actual);
        datagram.len() >= self.0.len()
            && self.0.iter().zip(datagram).all(|([high, low], byte)| {
                nibble_matches(*high, byte >> 4) && nibble_matches(*low, byte & 0xf)
            })
    }
}

impl fmt::Display for Pattern {
    /// Formats as hexadecimal digits, such as `746578XX`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().flatten().try_for_each(|nibble| match nibble {
            Some(nibble) => write!(f, "{nibble:X}"),
            None => write!(f, "X"),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn pattern_parses_text_and_hex_with_wildcards() {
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
        for (datagram, expected) in datagrams {
            assert_eq!(pattern.is_prefix_of(datagram), expected, "{datagram:?}");
        }
    }

    proptest! {
        #[test]
        fn pattern_round_trips_through_hex(bytes in proptest::collection::vec(any::<u8>(), 0..20), text in ".{0,9}") {
            let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            let pattern = Pattern::read(&format!("0x{digits}")).unwrap();
            prop_assert!(pattern.is_prefix_of(&bytes));
            prop_assert_eq!(pattern.bytes(), Some(bytes));
            if let Some(pattern) = Pattern::read(&text) {
                prop_assert_eq!(Pattern::read(&format!("0x{pattern}")), Some(pattern));
            }
        }
    }
}

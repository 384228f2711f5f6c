//! JSON strings and numbers, read without loss.

use std::{borrow::Cow, cmp::Ordering};

/// Replaces JSON escape sequences with the characters that they stand for. Invalid sequences are kept.
pub(super) fn unescape(mut bytes: &[u8]) -> Cow<'_, [u8]> {
    if !bytes.contains(&b'\\') {
        return bytes.into();
    }
    let mut plain = Vec::with_capacity(bytes.len());
    while let Some(at) = bytes.iter().position(|byte| *byte == b'\\') {
        let (character, length) = escape_sequence(&bytes[at..]).unwrap_or(('\\', 1));
        plain.extend_from_slice(&bytes[..at]);
        plain.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        bytes = &bytes[at + length..];
    }
    plain.extend_from_slice(bytes);
    plain.into()
}

/// The character of the escape sequence at the start of `bytes`, and the length of the sequence.
fn escape_sequence(bytes: &[u8]) -> Option<(char, usize)> {
    let code_unit = |sequence: &[u8; 6]| {
        let digits = sequence.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |unit, digit| {
            Some(unit * 16 + u16::try_from(char::from(*digit).to_digit(16)?).ok()?)
        })
    };
    let character = match *bytes.get(1)? {
        b'u' => {
            let character =
                char::decode_utf16(bytes.as_chunks().0.iter().map_while(code_unit)).next()?.ok()?;
            return Some((character, 6 * character.len_utf16()));
        }
        b'b' => '\x08',
        b'f' => '\x0c',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        byte @ (b'"' | b'\\' | b'/') => byte.into(),
        _ => return None,
    };
    Some((character, 2))
}

/// The number `0.DIGITS × 10^exponent`. A float could not tell neighbouring 64-bit ids apart.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Decimal {
    /// How it compares with zero.
    sign: Ordering,
    exponent: i64,
    /// Without leading and trailing zeros.
    digits: String,
}

impl Decimal {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (sign, text) =
            text.strip_prefix('-').map_or((Ordering::Greater, text), |rest| (Ordering::Less, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        if integer.is_empty() || !integer.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = [integer, fraction].concat();
        let digits = digits.trim_start_matches('0');
        let exponent = i64::from(exponent.parse::<i32>().ok()?) + digits.len() as i64 - fraction.len() as i64;
        let (sign, exponent) = if digits.is_empty() { (Ordering::Equal, 0) } else { (sign, exponent) };
        Some(Self { sign, exponent, digits: digits.trim_end_matches('0').to_owned() })
    }

    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign.is_lt() { magnitude.reverse() } else { magnitude })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_escape_sequences_are_replaced() {
        assert_eq!(
            unescape(br#"M\u00FCller \ud83d\ude00 \"a\/b\"\n\\u00fc"#),
            "Müller 😀 \"a/b\"\n\\u00fc".as_bytes()
        );
        for kept in [r"\ud83d alone", r"\ude00", r"\u+0fc", r"\u00f", r"C:\x", r"\"] {
            assert_eq!(unescape(kept.as_bytes()), kept.as_bytes());
        }
    }

    #[test]
    fn numbers_are_ordered_exactly() {
        let ascending =
            ["-1e3", "-2.5", "-0.0", "0.009", "1E-2", "9", "10", "9007199254740992", "9007199254740993"];
        let numbers = ascending.map(|text| Decimal::parse(text).unwrap());
        assert!(numbers.is_sorted_by(|a, b| a.compare(b).is_lt()));
        assert_eq!(Decimal::parse("12.50"), Decimal::parse("1.25e+1"));
    }
}

//! Exact decimal numbers. In floating point, 19.99 is no multiple of 0.01, and large integers collide.

use std::{cmp::Ordering, fmt, iter};

/// Ten times a remainder must fit into a `u128`.
pub(crate) const DIVISOR_DIGITS_MAX: usize = 36;

/// `sign × 0.digits × 10^point`. The digits neither start nor end with a zero, so equal numbers have equal fields.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Number {
    sign: i8,
    point: i32,
    digits: Box<str>,
}

impl Number {
    /// Reads a valid JSON number. `None` if its exponent needs more than 32 bits.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut digits = [whole, fraction].concat();
        digits.truncate(digits.trim_end_matches('0').len());
        let Some(zeros) = digits.find(|digit| digit != '0') else { return Some(Self::default()) };
        digits.drain(..zeros);
        let shift = i32::try_from(whole.len()).ok()? - i32::try_from(zeros).ok()?;
        Some(Self { sign, point: shift.checked_add(exponent.parse().ok()?)?, digits: digits.into() })
    }

    pub(crate) fn one() -> Self {
        Self { sign: 1, point: 1, digits: "1".into() }
    }

    /// One JSON spelling for each number.
    pub(crate) fn exact(&self) -> String {
        format!("{}0.{:0<1}e{}", if self.sign < 0 { "-" } else { "" }, self.digits, self.point)
    }

    pub(crate) fn precision(&self) -> usize {
        self.digits.len()
    }

    pub(crate) fn is_integer(&self) -> bool {
        self.scale() >= 0
    }

    pub(crate) fn is_divisor(&self) -> bool {
        self.sign > 0 && self.precision() <= DIVISOR_DIGITS_MAX
    }

    /// The number, saturated, if it is a non-negative integer.
    pub(crate) fn to_count(&self) -> Option<usize> {
        let push = |count: usize, digit: u8| count.saturating_mul(10).saturating_add(digit.into());
        (self.sign >= 0 && self.is_integer()).then(|| self.padded(self.scale()).fold(0, push))
    }

    /// `divisor` must pass [`Self::is_divisor`].
    pub(crate) fn is_multiple_of(&self, divisor: &Self) -> bool {
        let Ok(modulus) = divisor.digits.parse::<u128>() else { return false };
        let zeros = self.scale() - divisor.scale();
        self.sign == 0
            || zeros >= 0
                && self.padded(zeros).fold(0, |rest, digit| (rest * 10 + u128::from(digit)) % modulus) == 0
    }

    /// The power of ten of the last digit.
    fn scale(&self) -> i64 {
        i64::from(self.point) - self.digits.len() as i64
    }

    /// No `u128` has more than 128 factors, so further zeros cannot change what divides the number.
    fn padded(&self, zeros: i64) -> impl Iterator<Item = u8> {
        self.digits.bytes().map(|digit| digit - b'0').chain(iter::repeat_n(0, zeros.clamp(0, 128) as usize))
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Self) -> Ordering {
        let magnitude = (self.point, &self.digits).cmp(&(other.point, &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { magnitude.reverse() } else { magnitude })
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// For messages: long numbers are shortened.
impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.sign < 0 { "-" } else { "" };
        let digits = crate::json_schema::value::shorten(&self.digits);
        let width = self.point.unsigned_abs() as usize;
        match self.point {
            _ if self.sign == 0 => f.write_str("0"),
            1..=30 if self.is_integer() => write!(f, "{sign}{digits:0<width$}"),
            1..=30 => write!(f, "{sign}{}.{}", &digits[..width], &digits[width..]),
            -30..=0 => write!(f, "{sign}0.{}{digits}", "0".repeat(width)),
            point => write!(f, "{sign}0.{digits}e{point}"),
        }
    }
}

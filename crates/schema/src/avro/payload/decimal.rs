//! Decimals: a big-endian two's complement integer, divided by ten to the power of the scale.

use std::f64::consts::LOG10_2;

use crate::{
    avro::{bail, model::Kind},
    format::{Error, json::Json},
};

/// Conversion takes quadratic time. This is also PostgreSQL's limit.
const PRECISION_MAX: u16 = 1000;
/// The digits that are converted at once. Times 256, they fit 64 bits.
const GROUP: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Decimal {
    precision: u16,
    scale: u16,
}

impl Decimal {
    pub(super) fn of(kind: &Kind, schema: &Json) -> Option<Self> {
        let precision: u16 = schema.get("precision")?.number()?;
        let scale = schema.get("scale").map_or(Some(0), Json::number)?;
        let fits = match kind {
            Kind::Fixed(size) => f64::from(precision) <= (8.0 * *size as f64 - 1.0) * LOG10_2,
            _ => matches!(kind, Kind::Bytes),
        };
        (fits && (1..=PRECISION_MAX).contains(&precision) && scale <= precision)
            .then_some(Self { precision, scale })
    }

    /// A JSON number, unless `bytes` is empty or exceeds the precision.
    pub(super) fn format(self, bytes: &[u8]) -> Option<String> {
        let negative = *bytes.first()? >= 0x80;
        let mut magnitude = shortest(bytes).to_vec();
        if magnitude.len() > usize::from(self.precision) {
            return None;
        }
        if negative {
            negate(&mut magnitude);
        }
        let (mut digits, divisor) = (String::new(), 10_u64.pow(GROUP as u32));
        while let Some(start) = magnitude.iter().position(|byte| *byte != 0) {
            let mut remainder = 0;
            for byte in &mut magnitude[start..] {
                let value = remainder * 256 + u64::from(*byte);
                (*byte, remainder) = ((value / divisor) as u8, value % divisor);
            }
            digits.insert_str(0, &format!("{remainder:0GROUP$}"));
        }
        let (digits, scale) = (digits.trim_start_matches('0'), usize::from(self.scale));
        let mut text = format!("{}{digits:0>width$}", if negative { "-" } else { "" }, width = scale + 1);
        if scale > 0 {
            text.insert(text.len() - scale, '.');
        }
        (digits.len() <= self.precision.into()).then_some(text)
    }

    /// The shortest bytes for a JSON number. It never rounds.
    pub(super) fn parse(self, number: &str) -> Result<Vec<u8>, Error> {
        let Self { precision, scale } = self;
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = format!("{whole}{fraction}");
        let all = all.trim_start_matches(['-', '0']);
        let digits = all.trim_end_matches('0');
        if digits.is_empty() {
            return Ok(vec![0]);
        }
        let Ok(exponent) = exponent.parse::<i32>() else {
            bail!("the exponent of {number:.80} is out of range")
        };
        let zeros = i64::from(exponent) + i64::from(scale) + (all.len() - digits.len()) as i64
            - fraction.len() as i64;
        let Ok(zeros) = usize::try_from(zeros) else {
            bail!("{number:.80} has more than {scale} decimal places")
        };
        if digits.len() + zeros > precision.into() {
            bail!("{number:.80} is too large for a decimal with precision {precision} and scale {scale}");
        }
        let digits = digits.to_owned() + &"0".repeat(zeros);
        let mut bytes = vec![0_u8; digits.len() / 2 + 1];
        for group in digits.as_bytes().chunks(GROUP) {
            let factor = 10_u64.pow(group.len() as u32);
            let mut carry = group.iter().fold(0, |sum, digit| sum * 10 + u64::from(digit - b'0'));
            for byte in bytes.iter_mut().rev() {
                let value = u64::from(*byte) * factor + carry;
                (*byte, carry) = (value as u8, value >> 8);
            }
        }
        if number.starts_with('-') {
            negate(&mut bytes);
        }
        Ok(shortest(&bytes).to_vec())
    }
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(carry.into());
    }
}

/// Without the leading bytes that only repeat the sign.
fn shortest(mut bytes: &[u8]) -> &[u8] {
    while let [0, 0..=0x7f, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes = &bytes[1..];
    }
    bytes
}

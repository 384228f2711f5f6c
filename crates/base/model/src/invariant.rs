//! What a check of an invariant reports, for replicas and shards alike.

use std::fmt;

use crate::Offset;

/// An order of two offsets that does not hold: a defect in Semel, or damaged memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenInvariant {
    /// The rule, such as `high watermark <= log end`.
    pub rule: &'static str,
    /// The value of its left side.
    pub left: Offset,
    /// The value of its right side.
    pub right: Offset,
}

impl BrokenInvariant {
    /// Checks `holds(left, right)`, as in `check("a <= b", a, Offset::le, b)`.
    pub fn check(
        rule: &'static str,
        left: Offset,
        holds: impl FnOnce(&Offset, &Offset) -> bool,
        right: Offset,
    ) -> Result<(), Self> {
        if holds(&left, &right) { Ok(()) } else { Err(Self { rule, left, right }) }
    }
}

impl fmt::Display for BrokenInvariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} does not hold for {} and {}", self.rule, self.left, self.right)
    }
}

impl std::error::Error for BrokenInvariant {}

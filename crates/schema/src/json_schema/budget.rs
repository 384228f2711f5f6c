//! A limit on work. It counts steps, not time, so every node reaches the same verdict.

use std::fmt;

/// The steps that remain.
pub(crate) struct Budget(pub(crate) usize);

/// Why there is no verdict. Unlike a mismatch, `not` and `anyOf` never turn it into a success.
pub(crate) enum Abort {
    Work,
    Depth,
    Pattern(Box<str>),
}

impl Budget {
    pub(crate) fn spend(&mut self, steps: usize) -> Result<(), Abort> {
        self.0 = self.0.checked_sub(steps).ok_or(Abort::Work)?;
        Ok(())
    }

    /// Pays for scanning, comparing or looking up a text.
    pub(crate) fn read(&mut self, text: &str) -> Result<(), Abort> {
        self.spend(1 + text.len() / 16)
    }
}

impl fmt::Display for Abort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Work => {
                "the limit on work is exceeded; simplify the schema's unions, references or patterns"
            }
            Self::Depth => {
                "the limit on nested subschemas is exceeded; look for a long or circular chain of $ref"
            }
            Self::Pattern(message) => message,
        })
    }
}

//! The two parts of a record that can have a schema.

use std::fmt;

use semel_client::v1;
use semel_schema::frame::{KEY_HEADER, VALUE_HEADER};

/// A record's key or its value. Arrays of two are in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Key,
    Value,
}

/// The value of `--decode` and `--encode`.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parts {
    Key,
    Value,
    #[value(aliases = ["both", "key,value"])]
    All,
    None,
}

impl Part {
    /// The header that may name its schema.
    pub(crate) const fn header(self) -> &'static str {
        match self {
            Self::Key => KEY_HEADER,
            Self::Value => VALUE_HEADER,
        }
    }

    /// Its bytes and the value of that header; `None` if it is null.
    pub(crate) fn of(self, record: &v1::Record) -> Option<(&[u8], Option<&[u8]>)> {
        let bytes = [&record.key, &record.value][self as usize].as_deref()?;
        let header = record.headers.iter().rfind(|header| header.key == self.header());
        Some((bytes, header.and_then(|header| header.value.as_deref())))
    }
}

impl Parts {
    pub(crate) const fn list(self) -> &'static [Part] {
        match self {
            Self::Key => &[Part::Key],
            Self::Value => &[Part::Value],
            Self::All => &[Part::Key, Part::Value],
            Self::None => &[],
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["key", "value"][*self as usize])
    }
}

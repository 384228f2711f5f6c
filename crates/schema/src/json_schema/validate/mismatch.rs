//! Why a value is invalid. Unions discard most mismatches, so the text is written only at the end.

use crate::{
    format::Error,
    json_schema::{
        graph::{Keyword, Types},
        value::{Value, shorten},
    },
};

#[derive(Clone, Copy)]
pub(crate) struct Mismatch<'g> {
    pub(crate) keyword: &'g Keyword,
    /// The address of the offending value.
    pub(super) address: usize,
    /// How far that value is below the one being checked.
    pub(super) depth: u16,
    pub(super) detail: Detail,
}

#[derive(Clone, Copy)]
pub(super) enum Detail {
    None,
    /// The index of a required name.
    Missing(u32),
    /// The types that would have been accepted.
    Expected(Types),
    Ambiguous,
}

impl<'g> Mismatch<'g> {
    pub(super) fn new(keyword: &'g Keyword, value: &Value, detail: Detail) -> Self {
        Self { keyword, address: value.address(), depth: 0, detail }
    }

    /// Of the mismatches with two alternatives, the one with the alternative that was probably meant.
    pub(super) fn closer(self, other: Self) -> Self {
        match (self.detail, other.detail) {
            (Detail::Expected(ours), Detail::Expected(theirs)) if self.address == other.address => {
                Self { detail: Detail::Expected(ours | theirs), ..self }
            }
            _ if other.progress() > self.progress() => other,
            _ => self,
        }
    }

    fn progress(self) -> u16 {
        match (self.keyword, self.depth) {
            (Keyword::Type(_), 0) => 0,
            // A constant usually tells the alternatives apart.
            (Keyword::Enum(values), 0 | 1) if values.len() == 1 => 1,
            (_, depth) => 2 + depth,
        }
    }

    pub(super) fn explain(self, root: &Value) -> Error {
        root.locate(self.address, &|value| self.describe(value)).unwrap_or_else(|| self.describe(root))
    }

    fn describe(self, value: &Value) -> Error {
        match (self.keyword, self.detail) {
            (_, Detail::Expected(Types::NONE)) => Error::new("not allowed by the schema"),
            (_, Detail::Expected(types)) => Error::new(format!("expected {types}, found {value}")),
            (_, Detail::Ambiguous) => Error::new("the value matches more than one alternative of oneOf"),
            (Keyword::Required { when, names }, Detail::Missing(index)) => {
                let cause =
                    when.as_ref().map(|name| format!(" when '{name:.80}' is present")).unwrap_or_default();
                Error::new(format!("missing, but required{cause}")).within(shorten(&names[index as usize]))
            }
            (Keyword::PropertyNames, _) => Error::new("the name does not satisfy propertyNames"),
            (Keyword::UniqueItems, _) => {
                Error::new("repeats an earlier item, but the schema has uniqueItems")
            }
            (keyword, _) => Error::new(format!("{value} does not satisfy {keyword}")),
        }
    }
}

//! JSON values with the equality of JSON Schema: `1.0` equals `1`, and the order of keys does not matter.

use std::{borrow::Cow, fmt, ptr, slice};

use crate::{
    format::{
        Error,
        json::{Json, Quoted},
    },
    json_schema::{graph::Types, number::Number},
};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    Number(Number),
    String(String),
    Array(Vec<Value>),
    /// Sorted by key.
    Object(Vec<(String, Value)>),
}

impl Value {
    pub(crate) fn new(json: Json) -> Result<Self, Error> {
        Ok(match json {
            Json::Null => Self::Null,
            Json::Bool(value) => Self::Bool(value),
            Json::Number(text) => {
                Self::Number(Number::parse(&text).ok_or_else(|| {
                    Error::new(format!("the exponent of {} is out of range", shorten(&text)))
                })?)
            }
            Json::String(text) => Self::String(text),
            Json::Array(items) => Self::Array(items.into_iter().map(Self::new).collect::<Result<_, _>>()?),
            Json::Object(mut members) => {
                members.sort_unstable_by(|a, b| a.0.cmp(&b.0));
                let members = members.into_iter().map(|(name, json)| Ok((name, Self::new(json)?)));
                Self::Object(members.collect::<Result<_, Error>>()?)
            }
        })
    }

    pub(crate) fn json_type(&self) -> Types {
        match self {
            Self::Null => Types::NULL,
            Self::Bool(_) => Types::BOOLEAN,
            Self::Number(number) if number.is_integer() => Types::INTEGER,
            Self::Number(_) => Types::FRACTION,
            Self::String(_) => Types::STRING,
            Self::Array(_) => Types::ARRAY,
            Self::Object(_) => Types::OBJECT,
        }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        let members = self.members();
        members.binary_search_by(|one| one.0.as_str().cmp(name)).ok().map(|at| &members[at].1)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub(crate) fn members(&self) -> &[(String, Self)] {
        if let Self::Object(members) = self { members } else { &[] }
    }

    fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    pub(crate) fn one_or_many(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { slice::from_ref(self) }
    }

    pub(crate) fn children(&self) -> impl Iterator<Item = &Self> {
        self.items().iter().chain(self.members().iter().map(|one| &one.1))
    }

    pub(crate) fn child_count(&self) -> usize {
        self.items().len() + self.members().len()
    }

    /// The steps that it takes to read all of it.
    pub(crate) fn weight(&self) -> usize {
        let bytes = match self {
            Self::Number(number) => number.precision(),
            Self::String(text) => text.len(),
            _ => self.members().iter().map(|one| one.0.len()).sum(),
        };
        1 + bytes / 16 + self.children().map(Self::weight).sum::<usize>()
    }

    /// Identifies a value within its document, so that no path is built unless there is an error.
    pub(crate) fn address(&self) -> usize {
        ptr::from_ref(self).addr()
    }

    /// The error for the descendant at `address`, with its path.
    pub(crate) fn locate(&self, address: usize, describe: &dyn Fn(&Self) -> Error) -> Option<Error> {
        if self.address() == address {
            return Some(describe(self));
        }
        let (index, error) = self
            .children()
            .enumerate()
            .find_map(|(index, child)| Some((index, child.locate(address, describe)?)))?;
        Some(match self.members().get(index) {
            Some((name, _)) => error.within(shorten(name)),
            None => error.within(format_args!("[{index}]")),
        })
    }

    pub(crate) fn error_at(&self, address: usize, error: Error) -> Error {
        self.locate(address, &|_| error.clone()).unwrap_or(error)
    }
}

/// A short description for messages.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(value) => write!(f, "{value}"),
            Self::Number(number) => write!(f, "{number}"),
            Self::String(text) => write!(f, "{}", Quoted(&shorten(text))),
            Self::Array(items) => write!(f, "an array of length {}", items.len()),
            Self::Object(_) => f.write_str("an object"),
        }
    }
}

pub(crate) fn shorten(text: &str) -> Cow<'_, str> {
    text.char_indices().nth(80).map_or(text.into(), |(end, _)| format!("{}…", &text[..end]).into())
}

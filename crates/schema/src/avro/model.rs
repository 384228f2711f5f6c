//! A schema is a table of types that refer to each other by index, so that recursive types need no special case.

use std::{fmt, ops::Deref};

use crate::{
    avro::payload::{Logical, Shape},
    format::json::Json,
};

pub(crate) type TypeId = usize;
/// The attributes that Avro does not reserve, including `logicalType`.
pub(crate) type Properties = Vec<(String, Json)>;

#[derive(Debug)]
pub(crate) struct Type {
    pub kind: Kind,
    pub named: Option<Box<Named>>,
    pub properties: Properties,
    pub logical: Option<Logical>,
}

#[derive(Debug)]
pub(crate) enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Fixed(usize),
    Enum { symbols: ByName<()>, default: Option<String> },
    Array(TypeId),
    Map(TypeId),
    Record { fields: ByName<Field>, is_error: bool },
    Union(ByName<Branch>),
}

/// What records, enums and fixed types have in common.
#[derive(Debug)]
pub(crate) struct Named {
    pub name: Name,
    pub doc: Option<String>,
    pub aliases: Vec<Name>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub full: String,
    simple_start: usize,
}

#[derive(Debug)]
pub(crate) struct Field {
    pub id: TypeId,
    pub doc: Option<String>,
    pub default: Option<Json>,
    /// `None` is ascending.
    pub order: Option<&'static str>,
    pub aliases: Vec<String>,
    pub properties: Properties,
}

#[derive(Debug)]
pub(crate) struct Branch {
    pub id: TypeId,
    /// Its JSON type, unless another branch of the union has the same.
    pub unique_shape: Option<Shape>,
}

/// A list in schema order, with a lookup by name.
#[derive(Debug)]
pub(crate) struct ByName<T> {
    pub entries: Box<[(String, T)]>,
    sorted: Box<[usize]>,
}

impl Type {
    pub(crate) fn plain(kind: Kind) -> Self {
        Self { kind, named: None, properties: Vec::new(), logical: None }
    }

    /// The name that identifies it in a union.
    pub(crate) fn branch_name(&self) -> &str {
        self.named.as_ref().map_or(self.kind.keyword(), |named| &named.name.full)
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.keyword())?;
        match (&self.kind, &self.named) {
            (Kind::Union(branches), _) => write!(f, " {}", crate::avro::list(branches.names())),
            (_, Some(named)) => write!(f, " {}", named.name.full),
            _ => Ok(()),
        }
    }
}

impl Kind {
    pub(crate) fn primitive(name: &str) -> Option<Self> {
        [
            Self::Null,
            Self::Boolean,
            Self::Int,
            Self::Long,
            Self::Float,
            Self::Double,
            Self::Bytes,
            Self::String,
        ]
        .into_iter()
        .find(|kind| kind.keyword() == name)
    }

    pub(crate) const fn keyword(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Bytes => "bytes",
            Self::String => "string",
            Self::Fixed(_) => "fixed",
            Self::Enum { .. } => "enum",
            Self::Array(_) => "array",
            Self::Map(_) => "map",
            Self::Record { .. } => "record",
            Self::Union(_) => "union",
        }
    }
}

impl Name {
    /// `namespace` applies unless `name` has a dot.
    pub(crate) fn new(name: &str, namespace: &str) -> Self {
        let (namespace, simple) = name.rsplit_once('.').unwrap_or((namespace, name));
        let full = if namespace.is_empty() { simple.to_owned() } else { format!("{namespace}.{simple}") };
        Self { simple_start: full.len() - simple.len(), full }
    }

    pub(crate) fn simple(&self) -> &str {
        &self.full[self.simple_start..]
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.full[..self.simple_start.saturating_sub(1)]
    }
}

impl<T> ByName<T> {
    /// Fails with a name that occurs twice.
    pub(crate) fn new(entries: Vec<(String, T)>) -> Result<Self, String> {
        let mut sorted: Box<[usize]> = (0..entries.len()).collect();
        sorted.sort_unstable_by_key(|&index| &entries[index].0);
        match sorted.windows(2).find(|pair| entries[pair[0]].0 == entries[pair[1]].0) {
            Some(pair) => Err(entries[pair[0]].0.clone()),
            None => Ok(Self { entries: entries.into(), sorted }),
        }
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        let found = self.sorted.binary_search_by_key(&name, |&index| &self.entries[index].0);
        found.ok().map(|at| self.sorted[at])
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.iter().map(|(name, _)| name.as_str())
    }
}

impl<T> Deref for ByName<T> {
    type Target = [(String, T)];

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}

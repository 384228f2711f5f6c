//! A compiled schema: references are resolved, annotations are gone, and all drafts look alike.

use std::{
    fmt,
    ops::{BitAnd, BitOr, Sub},
    sync::Arc,
};

use crate::json_schema::{
    budget::{Abort, Budget},
    number::Number,
    pattern::Pattern,
    value::Value,
};

/// An index into a [`Graph`].
pub(crate) type NodeId = usize;
/// The schema `true`.
pub(crate) const ANYTHING: NodeId = 0;
/// The schema `false`.
pub(crate) const NOTHING: NodeId = 1;

pub(crate) struct Graph {
    pub(crate) nodes: Vec<Node>,
    pub(crate) root: NodeId,
}

/// A subschema. A value must satisfy all of its rules.
#[derive(Default)]
pub(crate) struct Node {
    pub(crate) rules: Vec<Rule>,
    pub(crate) has_default: bool,
}

pub(crate) struct Rule {
    pub(crate) keyword: Keyword,
    /// The subschemas, in the order that the keyword documents.
    pub(crate) schemas: Vec<NodeId>,
    /// The steps that it takes to read the whole rule.
    pub(crate) weight: usize,
}

#[derive(PartialEq)]
pub(crate) enum Keyword {
    Type(Types),
    /// Sorted. Also `const`.
    Enum(Vec<Value>),
    Bound {
        end: End,
        limit: Number,
        exclusive: bool,
    },
    MultipleOf(Number),
    /// The size of a string, an array or an object.
    Size {
        of: Types,
        end: End,
        limit: usize,
    },
    Pattern(Arc<Pattern>),
    UniqueItems,
    /// A subschema for each position of the tuple, then optionally one for the other items.
    Items {
        tuple: usize,
    },
    /// Since 2020-12, matching items count as evaluated.
    Contains {
        min: usize,
        max: usize,
        evaluates: bool,
    },
    /// Sorted names, required always or if the property `when` is present.
    Required {
        when: Option<String>,
        names: Vec<String>,
    },
    /// A subschema for each of the sorted names, for each pattern, then optionally for the other properties.
    Properties {
        names: Vec<String>,
        patterns: Vec<Arc<Pattern>>,
    },
    PropertyNames,
    DependentSchema(String),
    Ref,
    AllOf,
    AnyOf,
    OneOf,
    Not,
    /// `if`, `then` and `else`.
    If,
    /// The subschema, then the node that has this rule, because its meaning depends on all of that node. It comes last.
    Unevaluated(Types),
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum End {
    Min,
    Max,
}

impl End {
    pub(crate) fn admits<T: Ord>(self, value: &T, limit: &T, exclusive: bool) -> bool {
        if value == limit { !exclusive } else { (value > limit) == (self == Self::Min) }
    }
}

impl Rule {
    pub(crate) fn new(keyword: Keyword, schemas: Vec<NodeId>) -> Self {
        let text = |text: &String| 1 + text.len() / 16;
        let weight = match &keyword {
            Keyword::Enum(values) => values.iter().map(Value::weight).sum(),
            Keyword::Bound { limit, .. } => limit.precision() / 16,
            Keyword::Pattern(pattern) => text(&pattern.source),
            Keyword::Required { when, names } => names.iter().chain(when).map(text).sum(),
            Keyword::Properties { names, patterns } => {
                names.iter().chain(patterns.iter().map(|one| &one.source)).map(text).sum()
            }
            Keyword::DependentSchema(name) => text(name),
            _ => 0,
        };
        Self { weight: 1 + weight + schemas.len(), keyword, schemas }
    }

    pub(crate) fn properties(&self) -> Option<Properties<'_>> {
        let Keyword::Properties { names, patterns } = &self.keyword else { return None };
        Some(Properties { names, patterns, schemas: &self.schemas })
    }

    pub(crate) fn patterns(&self) -> &[Arc<Pattern>] {
        match &self.keyword {
            Keyword::Pattern(pattern) => std::slice::from_ref(pattern),
            Keyword::Properties { patterns, .. } => patterns,
            _ => &[],
        }
    }

    /// The subschema that an `Items` rule has for a position.
    pub(crate) fn item(&self, index: usize) -> Option<NodeId> {
        let Keyword::Items { tuple } = self.keyword else { return None };
        self.schemas.get(index.min(tuple)).copied()
    }
}

/// A view of a `Properties` rule. The default allows everything.
#[derive(Clone, Copy, Default)]
pub(crate) struct Properties<'a> {
    pub(crate) names: &'a [String],
    patterns: &'a [Arc<Pattern>],
    schemas: &'a [NodeId],
}

impl<'a> Properties<'a> {
    pub(crate) fn named(self, name: &str) -> Option<NodeId> {
        self.names.binary_search_by(|one| one.as_str().cmp(name)).ok().map(|at| self.schemas[at])
    }

    pub(crate) fn patterns(self) -> impl Iterator<Item = (&'a Pattern, NodeId)> {
        self.patterns.iter().map(Arc::as_ref).zip(self.schemas[self.names.len()..].iter().copied())
    }

    pub(crate) fn additional(self) -> Option<NodeId> {
        self.schemas.get(self.names.len() + self.patterns.len()).copied()
    }

    /// The subschemas that apply to a property.
    pub(crate) fn applicable(
        self,
        name: &str,
        budget: &mut Budget,
    ) -> Result<impl Iterator<Item = NodeId> + use<>, Abort> {
        budget.read(name)?;
        let mut matched = Vec::new();
        for (pattern, schema) in self.patterns() {
            if pattern.is_match(name, budget)? {
                matched.push(schema);
            }
        }
        Ok(self.named(name).or(self.additional().filter(|_| matched.is_empty())).into_iter().chain(matched))
    }
}

impl Keyword {
    /// The types of the values that the keyword can reject.
    pub(crate) const fn constrains(&self) -> Types {
        match self {
            Self::Bound { .. } | Self::MultipleOf(_) => Types::NUMBER,
            Self::Size { of, .. } | Self::Unevaluated(of) => *of,
            Self::Pattern(_) => Types::STRING,
            Self::UniqueItems | Self::Items { .. } | Self::Contains { .. } => Types::ARRAY,
            Self::Required { .. }
            | Self::Properties { .. }
            | Self::PropertyNames
            | Self::DependentSchema(_) => Types::OBJECT,
            Self::Type(_)
            | Self::Enum(_)
            | Self::Ref
            | Self::AllOf
            | Self::AnyOf
            | Self::OneOf
            | Self::Not
            | Self::If => Types::ALL,
        }
    }
}

/// The keyword as a schema spells it, with its value if that is short.
impl fmt::Display for Keyword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Type(types) => write!(f, "type {types}"),
            Self::Enum(values) => {
                let shown: Vec<_> = values.iter().take(8).map(Value::to_string).collect();
                write!(
                    f,
                    "enum [{}{}]",
                    shown.join(", "),
                    if values.len() > shown.len() { ", …" } else { "" }
                )
            }
            Self::Bound { end, limit, exclusive } => {
                let end = if *end == End::Min { "inimum" } else { "aximum" };
                write!(f, "{}{end} {limit}", if *exclusive { "exclusiveM" } else { "m" })
            }
            Self::MultipleOf(divisor) => write!(f, "multipleOf {divisor}"),
            Self::Size { of, end, limit } => {
                write!(f, "{}{} {limit}", if *end == End::Min { "min" } else { "max" }, of.measure())
            }
            Self::Pattern(pattern) => write!(f, "{pattern}"),
            Self::UniqueItems => f.write_str("uniqueItems"),
            Self::Items { .. } => f.write_str("items"),
            Self::Contains { min: 1, max: usize::MAX, .. } => f.write_str("contains"),
            Self::Contains { min, max: usize::MAX, .. } => write!(f, "minContains {min}"),
            Self::Contains { min, max, .. } => write!(f, "minContains {min} with maxContains {max}"),
            Self::Required { .. } => f.write_str("required"),
            Self::Properties { .. } => f.write_str("properties"),
            Self::PropertyNames => f.write_str("propertyNames"),
            Self::DependentSchema(name) => write!(f, "the dependent schema of '{name:.80}'"),
            Self::Ref => f.write_str("$ref"),
            Self::AllOf => f.write_str("allOf"),
            Self::AnyOf => f.write_str("anyOf"),
            Self::OneOf => f.write_str("oneOf"),
            Self::Not => f.write_str("'not'"),
            Self::If => f.write_str("if/then/else"),
            Self::Unevaluated(of) => write!(f, "unevaluated{}", of.measure()),
        }
    }
}

/// A set of JSON types. `number` has two members: integers and fractions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Types(u8);

impl Types {
    pub(crate) const NONE: Self = Self(0);
    pub(crate) const NULL: Self = Self(1);
    pub(crate) const BOOLEAN: Self = Self(2);
    pub(crate) const INTEGER: Self = Self(4);
    pub(crate) const FRACTION: Self = Self(8);
    pub(crate) const NUMBER: Self = Self(4 | 8);
    pub(crate) const STRING: Self = Self(16);
    pub(crate) const ARRAY: Self = Self(32);
    pub(crate) const OBJECT: Self = Self(64);
    pub(crate) const ALL: Self = Self(127);
    const NAMES: [(&str, Self); 7] = [
        ("object", Self::OBJECT),
        ("array", Self::ARRAY),
        ("string", Self::STRING),
        ("number", Self::NUMBER),
        ("integer", Self::INTEGER),
        ("boolean", Self::BOOLEAN),
        ("null", Self::NULL),
    ];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|one| one.0 == name).map(|one| one.1)
    }

    pub(crate) const fn overlaps(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub(crate) fn members(self) -> impl Iterator<Item = Self> {
        (0..7).map(|bit| Self(1 << bit)).filter(move |one| self.overlaps(*one))
    }

    const fn measure(self) -> &'static str {
        match self {
            Self::STRING => "Length",
            Self::ARRAY => "Items",
            _ => "Properties",
        }
    }
}

impl BitAnd for Types {
    type Output = Self;
    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOr for Types {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl Sub for Types {
    type Output = Self;
    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl fmt::Display for Types {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hidden = if self.overlaps(Self::FRACTION) { Self::INTEGER } else { Self::NUMBER };
        let names = Self::NAMES.iter().filter(|one| self.overlaps(one.1) && one.1 != hidden).map(|one| one.0);
        match *self {
            Self::NONE => f.write_str("no value"),
            Self::ALL => f.write_str("any type"),
            _ => f.write_str(&names.collect::<Vec<_>>().join(" or ")),
        }
    }
}

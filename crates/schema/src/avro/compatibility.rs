//! Whether one schema can read another's data, with the kinds of Java's `SchemaCompatibility`.
//! The verdicts are its too, except where it passes a change that Java's reader then fails on.
//!
//! Each pair of types is compared once. The findings form a graph, and each path through it is one incompatibility.

use std::{collections::BTreeMap, mem::discriminant};

use crate::{
    avro::{
        AvroSchema, list,
        model::{Branch, ByName, Field, Kind, Type, TypeId},
        payload::{Defaults, check_defaults},
        text::excerpt,
    },
    format::{
        Incompatibility, Sides,
        limits::{DEPTH_MAX, INCOMPATIBILITIES_MAX},
    },
};

/// A step is about one comparison of names, or a few bytes of memory.
const STEPS_MAX: usize = 10_000_000;
const PAIR_STEPS: usize = 20;
/// An optional record takes three levels.
const LEVELS_MAX: usize = 3 * DEPTH_MAX;
const MISSING_UNION_BRANCH: &str = "MISSING_UNION_BRANCH";

pub(crate) fn compare(reader: &AvroSchema, writer: &AvroSchema, sides: Sides<'_>) -> Vec<Incompatibility> {
    let mut comparison = Comparison {
        reader: &reader.types,
        writer: &writer.types,
        defaults: Defaults::new(reader),
        sides,
        findings: BTreeMap::new(),
        steps: 0,
        level: 0,
    };
    let root = (reader.root, writer.root);
    match comparison.fails(root) {
        Ok(false) => Vec::from_iter(first_alias(reader, writer, sides)),
        Ok(true) => comparison.report(root),
        Err(TooComplex) => vec![Incompatibility {
            kind: "COMPARISON_LIMIT_EXCEEDED",
            path: String::new(),
            message: format!(
                "{} and {} are too large or too deeply nested to compare",
                sides.reader, sides.writer
            ),
        }],
    }
}

/// Java's reader applies aliases by building the writer's schema again, which checks its defaults.
fn first_alias(reader: &AvroSchema, writer: &AvroSchema, sides: Sides<'_>) -> Option<Incompatibility> {
    let has_aliases = |one: &Type| {
        one.named.as_ref().is_some_and(|named| !named.aliases.is_empty())
            || matches!(&one.kind, Kind::Record { fields, .. } if fields.iter().any(|(_, field)| !field.aliases.is_empty()))
    };
    if !reader.types.iter().any(has_aliases) || writer.types.iter().any(has_aliases) {
        return None;
    }
    let cause = check_defaults(writer, 0).err()?;
    let Sides { reader, writer } = sides;
    let message =
        format!("readers cannot apply the aliases in {reader}, because {writer} has an {}", cause.message);
    Some(Incompatibility { kind: "ALIAS_OF_INVALID_SCHEMA", path: cause.path, message })
}

/// The reader's type and the writer's.
type Pair = (TypeId, TypeId);
/// Causes, each with the part that it adds to the path.
type Findings<'a> = Vec<(&'a str, Cause)>;

enum Cause {
    Here(&'static str, String),
    Within(Pair),
}

struct TooComplex;

struct Comparison<'a> {
    reader: &'a [Type],
    writer: &'a [Type],
    defaults: Defaults<'a>,
    sides: Sides<'a>,
    findings: BTreeMap<Pair, Findings<'a>>,
    steps: usize,
    level: usize,
}

impl<'a> Comparison<'a> {
    fn fails(&mut self, pair: Pair) -> Result<bool, TooComplex> {
        self.spend(PAIR_STEPS)?;
        if let Some(known) = self.findings.get(&pair) {
            return Ok(!known.is_empty());
        }
        // A recursive type meets this entry, and adds nothing to what its first visit finds.
        self.findings.insert(pair, Vec::new());
        self.level += 1;
        let mut found = self.examine(pair)?;
        self.level -= 1;
        found.truncate(INCOMPATIBILITIES_MAX);
        let fails = !found.is_empty();
        self.findings.insert(pair, found);
        Ok(fails)
    }

    fn examine(&mut self, pair: Pair) -> Result<Findings<'a>, TooComplex> {
        let (read, written) = (&self.reader[pair.0], &self.writer[pair.1]);
        let Sides { reader, writer } = self.sides;
        let mut found = Vec::new();
        if same_kind(read, written) && !self.names_match(read, written)? {
            let (name, old) = (read.branch_name(), written.branch_name());
            let message = format!(
                "the type is named {name} in {reader}, but {old} in {writer}; keep the name, or list {old} in the aliases in {reader}"
            );
            found.push(("", self.cause("NAME_MISMATCH", message)?));
        }
        match (&read.kind, &written.kind) {
            (_, Kind::Union(branches)) => {
                for (_, branch) in branches.iter() {
                    found.extend(self.within("", (pair.0, branch.id))?);
                }
            }
            (Kind::Union(branches), _) => found.extend(self.union(branches, pair)?.map(|cause| ("", cause))),
            (Kind::Array(read), Kind::Array(written)) | (Kind::Map(read), Kind::Map(written)) => {
                found.extend(self.within("[]", (*read, *written))?);
            }
            (Kind::Record { fields, .. }, Kind::Record { fields: other, .. }) => {
                for (name, field) in fields.iter() {
                    if found.len() < INCOMPATIBILITIES_MAX {
                        found.extend(self.field(name, field, other, has_full_name(read, written))?);
                    }
                }
            }
            _ => found.extend(self.leaf(read, written)?.map(|cause| ("", cause))),
        }
        Ok(found)
    }

    fn leaf(&mut self, read: &Type, written: &Type) -> Result<Option<Cause>, TooComplex> {
        let Sides { reader, writer } = self.sides;
        let (kind, message) = match (&read.kind, &written.kind) {
            (Kind::Fixed(size), Kind::Fixed(other)) if size != other => (
                "FIXED_SIZE_MISMATCH",
                format!(
                    "{read} has {size} bytes in {reader}, but {other} in {writer}; keep the size, or add a new field"
                ),
            ),
            (Kind::Enum { symbols, default: None }, Kind::Enum { symbols: other, .. }) => {
                self.spend(4 * other.len())?;
                let mut missing =
                    other.names().filter(|symbol| symbols.position(symbol).is_none()).peekable();
                if missing.peek().is_none() {
                    return Ok(None);
                }
                let missing = list(missing);
                (
                    "MISSING_ENUM_SYMBOLS",
                    format!(
                        "{writer} can write the symbols {missing}, which {read} lacks in {reader}; keep the same symbols, or give the enum a default in {reader}"
                    ),
                )
            }
            _ if same_kind(read, written) || promotes(read, written) => return Ok(None),
            _ => (
                "TYPE_MISMATCH",
                format!(
                    "{writer} can write {written}, which {reader} cannot read as {read}; keep the type, or add a new field with a default"
                ),
            ),
        };
        self.cause(kind, message).map(Some)
    }

    fn field(
        &mut self,
        name: &'a str,
        field: &Field,
        written: &ByName<Field>,
        applies_aliases: bool,
    ) -> Result<Option<(&'a str, Cause)>, TooComplex> {
        self.spend(4 * (1 + field.aliases.len()))?;
        let Sides { reader, writer } = self.sides;
        let aliases = field.aliases.iter().map(String::as_str).filter(|alias| *alias != name);
        let mut matches =
            [name].into_iter().chain(aliases).filter_map(|name| Some(&written[written.position(name)?]));
        let (kind, message) = match (matches.next(), matches.next()) {
            (Some((alias, _)), None) if alias != name && !applies_aliases => (
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                format!(
                    "readers cannot apply the alias '{alias}', as the record has another full name in {writer}; list that in the record's aliases in {reader}"
                ),
            ),
            (Some((_, other)), None) => return self.within(name, (field.id, other.id)),
            (Some((first, _)), Some((second, _))) => (
                "AMBIGUOUS_FIELD_ALIAS",
                format!(
                    "the field in {reader} matches both '{first}' and '{second}' in {writer}; remove the alias '{second}'"
                ),
            ),
            (None, _) if let Some(default) = &field.default => {
                let Err(cause) = self.defaults.check(field.id, default) else { return Ok(None) };
                (
                    "READER_FIELD_MISSING_DEFAULT_VALUE",
                    format!(
                        "the field is missing from {writer}, and readers cannot use its default {} in {reader}: {cause}",
                        excerpt(default)
                    ),
                )
            }
            (None, _) => (
                "READER_FIELD_MISSING_DEFAULT_VALUE",
                format!(
                    "the field has no default in {reader} and is missing from {writer}; a field needs a default to be added or removed"
                ),
            ),
        };
        Ok(Some((name, self.cause(kind, message)?)))
    }

    fn union(&mut self, branches: &ByName<Branch>, pair: Pair) -> Result<Option<Cause>, TooComplex> {
        let (union, written) = (&self.reader[pair.0], &self.writer[pair.1]);
        let mut closest = None;
        for (_, branch) in branches.iter() {
            let read = &self.reader[branch.id];
            if self.names_match(read, written)? && (same_kind(read, written) || promotes(read, written)) {
                if !self.fails((branch.id, pair.1))? {
                    if let Some(message) = self.moved_branch(read, written) {
                        closest.get_or_insert(self.cause(MISSING_UNION_BRANCH, message)?);
                        continue;
                    }
                    return Ok(None);
                }
                closest.get_or_insert(Cause::Within((branch.id, pair.1)));
            }
        }
        if closest.is_some() {
            return Ok(closest);
        }
        let Sides { reader, writer } = self.sides;
        let message = format!(
            "{writer} can write {written}, which the {union} in {reader} lacks; both schemas need this branch"
        );
        self.cause(MISSING_UNION_BRANCH, message).map(Some)
    }

    /// In a union, Java's reader finds an enum or a fixed type only by its full name.
    fn moved_branch(&self, read: &Type, written: &Type) -> Option<String> {
        let other = &written.named.as_ref()?.name;
        let is_found = matches!(read.kind, Kind::Record { .. }) || has_full_name(read, written);
        let Sides { reader, writer } = self.sides;
        (!is_found).then(|| {
            format!(
                "readers cannot find {written} of {writer} as {read} in a union; keep the namespace, or list {} in the aliases in {reader}",
                other.full
            )
        })
    }

    fn names_match(&mut self, read: &Type, written: &Type) -> Result<bool, TooComplex> {
        self.spend(1 + read.named.as_ref().map_or(0, |named| named.aliases.len()))?;
        let (Some(read), Some(written)) = (&read.named, &written.named) else { return Ok(true) };
        Ok(read.name.simple() == written.name.simple() || read.aliases.contains(&written.name))
    }

    fn within(&mut self, part: &'a str, pair: Pair) -> Result<Option<(&'a str, Cause)>, TooComplex> {
        Ok(self.fails(pair)?.then_some((part, Cause::Within(pair))))
    }

    fn cause(&mut self, kind: &'static str, message: String) -> Result<Cause, TooComplex> {
        self.spend(message.len())?;
        Ok(Cause::Here(kind, message))
    }

    fn spend(&mut self, steps: usize) -> Result<(), TooComplex> {
        self.steps += steps;
        if self.steps > STEPS_MAX || self.level > LEVELS_MAX { Err(TooComplex) } else { Ok(()) }
    }

    /// This does not recurse: a path through pairs that were compared earlier can be longer than [`LEVELS_MAX`].
    fn report(&self, root: Pair) -> Vec<Incompatibility> {
        let root = ("", Cause::Within(root));
        let (mut report, mut path, mut pending) = (Vec::new(), String::new(), vec![(&root, 0, false)]);
        while report.len() < INCOMPATIBILITIES_MAX
            && let Some(((part, cause), parent_length, in_union)) = pending.pop()
        {
            path.truncate(parent_length);
            if !path.is_empty() && !matches!(*part, "" | "[]") {
                path.push('.');
            }
            path.push_str(part);
            match cause {
                Cause::Here(kind, message) => report.push(Incompatibility {
                    // Java has one kind for every failure below a reader's union.
                    kind: if in_union { MISSING_UNION_BRANCH } else { kind },
                    path: format!("{path:.2000}"),
                    message: message.clone(),
                }),
                Cause::Within(pair) => {
                    let in_union = in_union || matches!(self.reader[pair.0].kind, Kind::Union(_));
                    pending.extend(
                        self.findings[pair].iter().rev().map(|finding| (finding, path.len(), in_union)),
                    );
                }
            }
        }
        report
    }
}

/// As its own name, or as an alias.
fn has_full_name(read: &Type, written: &Type) -> bool {
    let names = read.named.as_ref().zip(written.named.as_ref());
    names.is_some_and(|(own, other)| own.name == other.name || own.aliases.contains(&other.name))
}

fn same_kind(read: &Type, written: &Type) -> bool {
    discriminant(&read.kind) == discriminant(&written.kind)
}

fn promotes(read: &Type, written: &Type) -> bool {
    matches!(
        (&written.kind, &read.kind),
        (Kind::Int, Kind::Long | Kind::Float | Kind::Double)
            | (Kind::Long, Kind::Float | Kind::Double)
            | (Kind::Float, Kind::Double)
            | (Kind::String, Kind::Bytes)
            | (Kind::Bytes, Kind::String)
    )
}

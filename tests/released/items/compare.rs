//! Decides what a release offers, and finds what a later commit breaks of it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Result;

use super::shape::{self, Member, Shape};
use super::source::{Access, VALUE, Workspace, name_of, nearness, parent_of};

/// What has happened, by the released path of an item and the name of its member.
pub(super) type Breaks = BTreeMap<(String, String), String>;

/// The Rust interface of one commit.
pub(super) struct Api {
    workspace: Workspace,
    shapes: BTreeMap<String, Shape>,
    /// The paths that are visible in this commit, or were in an earlier release.
    pub(super) offered: BTreeSet<String>,
    /// The public paths of each definition, the most direct offered one first.
    paths: BTreeMap<String, Vec<String>>,
}

impl Api {
    pub(super) fn read(checkout: &Path, previous: Option<&Self>) -> Result<Self> {
        let workspace = Workspace::read(checkout)?;
        let (mut offered, mut paths) = (BTreeSet::new(), BTreeMap::<_, Vec<_>>::new());
        for (path, (definition, access)) in &workspace.exports {
            if !access.is_hidden || previous.is_some_and(|release| release.offered.contains(path)) {
                offered.insert(path.clone());
            }
            paths.entry(definition.clone()).or_default().push(path.clone());
        }
        for (definition, paths) in &mut paths {
            paths.sort_by_key(|path| (!offered.contains(path), nearness(path, definition) == 0, path.len()));
        }
        Ok(Self { shapes: shape::shapes(&workspace)?, workspace, offered, paths })
    }

    pub(super) fn broken_by(&self, later: &Self) -> Breaks {
        let mut breaks = Breaks::new();
        let mut report = |path: &str, member: &str, change: String| {
            breaks.insert((path.trim_end_matches(VALUE).to_owned(), member.to_owned()), change);
        };
        let mut pending = BTreeSet::new();
        for path in &self.offered {
            let (definition, access) = &self.workspace.exports[path];
            let change = match later.workspace.exports.get(path) {
                None => Some("is gone".to_owned()),
                Some((found, _)) if *found != self.successor(definition, later) => {
                    Some(format!("now names {found}"))
                }
                Some((_, needed)) => self.new_feature(later, access, needed),
            };
            match change {
                Some(change) => report(path, "the path", change),
                None => drop(pending.insert(definition.as_str())),
            }
        }
        let (mut seen, empty) = (pending.clone(), Shape::new());
        while let Some(definition) = pending.pop_first() {
            let Some(shape) = self.shapes.get(definition) else { continue };
            let path = self.paths.get(definition).map_or(definition, |paths| &paths[0]);
            let successor = self.successor(definition, later);
            let later_shape = later.shapes.get(&successor).unwrap_or(&empty);
            for (name, member) in shape.iter().filter(|(name, member)| self.offers(definition, name, member))
            {
                // A program can use a type that it gets from a function, even if it cannot name it.
                let unnamed = member.text.split(' ').filter(|word| self.is_unnamed_type(word));
                pending.extend(unnamed.filter(|word| seen.insert(word)));
                let text = self.translate(&member.text, later);
                let change = match later_shape.get(&self.translate(name, later)) {
                    None => Some("is gone".to_owned()),
                    Some(found) if found.text != text => {
                        Some(format!("was `{}`, and is `{}`", tidy(&text), tidy(&found.text)))
                    }
                    Some(found) => self.new_feature(later, &member.access, &found.access),
                };
                if let Some(change) = change {
                    report(path, &tidy(name), change);
                }
            }
            for (name, member) in later_shape {
                let is_closed = member.closed_by.as_ref().is_some_and(|other| shape.contains_key(other));
                match shape.get(name) {
                    None if is_closed => report(path, name, "is new".to_owned()),
                    Some(Member { closed_by: None, .. }) if is_closed => {
                        report(path, name, "has lost its default".to_owned())
                    }
                    _ => {}
                }
            }
        }
        breaks
    }

    fn offers(&self, definition: &str, name: &str, member: &Member) -> bool {
        let is_visible =
            |paths: &Vec<String>| paths.iter().any(|path| !self.workspace.exports[path].1.is_hidden);
        // The methods of a type that was hidden later are guarded by the releases in which it was visible.
        let is_optional = member.closed_by.is_none()
            && ["fn ", "const ", "impl "].iter().any(|kind| name.starts_with(kind));
        let mut others =
            name.split(' ').filter_map(|word| self.defined_prefix(word)).filter(|other| *other != definition);
        !member.access.is_hidden
            && (!is_optional || self.paths.get(definition).is_none_or(is_visible))
            && others.all(|other| self.paths.get(other).is_some_and(|paths| self.offered.contains(&paths[0])))
    }

    fn is_unnamed_type(&self, path: &str) -> bool {
        let definition = self.workspace.definitions.get(path);
        definition.is_some_and(|item| !matches!(item, syn::Item::Trait(_))) && !self.paths.contains_key(path)
    }

    /// The path itself, or the module of a generated item. `None` for what is foreign.
    fn defined_prefix<'a>(&self, path: &'a str) -> Option<&'a str> {
        let prefixes = std::iter::successors(Some(path), |path| Some(parent_of(path)));
        prefixes.take_while(|path| !path.is_empty()).find(|path| self.workspace.is_defined(path))
    }

    /// Where a definition is in `later`: behind one of its public paths, or else the most similar one of its name.
    fn successor(&self, path: &str, later: &Self) -> String {
        let Some(definition) = self.defined_prefix(path) else { return path.to_owned() };
        let mut paths = self.paths.get(definition).into_iter().flatten();
        let found = paths.find_map(|path| Some(&later.workspace.exports.get(path)?.0)).or_else(|| {
            let named =
                later.workspace.definitions.keys().filter(|other| name_of(other) == name_of(definition));
            let members = self.shapes.get(definition)?.keys();
            let shared =
                |other: &str| members.clone().filter(|name| later.shapes[other].contains_key(*name)).count();
            named.max_by_key(|other| (*other == definition, shared(other), nearness(other, definition)))
        });
        format!("{}{}", found.map_or(definition, String::as_str), &path[definition.len()..])
    }

    fn translate(&self, text: &str, later: &Self) -> String {
        text.split(' ').map(|word| self.successor(word, later)).collect::<Vec<_>>().join(" ")
    }

    /// An item may move behind a feature only if that is new, and on by default.
    fn new_feature(&self, later: &Self, released: &Access, needed: &Access) -> Option<String> {
        let is_new_default = |feature: &String| {
            later.workspace.packages.iter().any(|(name, package)| {
                package.features.get("default").is_some_and(|defaults| defaults.contains(feature))
                    && self
                        .workspace
                        .packages
                        .get(name)
                        .is_some_and(|old| !old.features.contains_key(feature))
            })
        };
        let feature = needed.features.difference(&released.features).find(|one| !is_new_default(one))?;
        Some(format!("needs the feature {feature}"))
    }
}

pub(super) fn lines(breaks: &Breaks) -> Vec<String> {
    breaks.iter().map(|((path, member), change)| format!("{path}: {member} {change}")).collect()
}

/// Removes the spaces that Rust is not written with.
fn tidy(text: &str) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let marks = [" <", "< ", " >", " (", "( ", " )", "[ ", " ]", " ,", " :", "& "];
    marks.iter().fold(text, |text, mark| text.replace(mark, mark.trim()))
}

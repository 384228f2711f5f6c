//! The graph of a schema's references.

use std::{cmp::Reverse, mem};

/// A referenced schema. Several can have one name, if the schemas that use it refer to different versions.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// The type name, import path or URL under which it is referenced.
    pub name: &'a str,
    /// Its definition.
    pub text: &'a str,
    /// Its version in its subject.
    pub version: i32,
    /// Whether the schema itself refers to it.
    pub is_direct: bool,
    /// The indexes of its own references, which come before it.
    pub references: &'a [usize],
}

impl<'a> Source<'a> {
    /// A direct reference that has none of its own.
    pub const fn new(name: &'a str, text: &'a str) -> Self {
        Self { name, text, version: 1, is_direct: true, references: &[] }
    }

    /// The indexes of `all`, in the order in which the source `from` looks for a name. `None` is the schema itself.
    ///
    /// Its own references come first, then theirs, and last those that it does not reach. At equal distance, the later version wins.
    pub fn nearest_first(all: &[Self], from: Option<usize>) -> Vec<usize> {
        let mut level: Vec<_> = match from {
            Some(from) => all[from].references.to_vec(),
            None => (0..all.len()).filter(|index| all[*index].is_direct).collect(),
        };
        let (mut order, mut seen) = (Vec::with_capacity(all.len()), vec![false; all.len()]);
        while !level.is_empty() {
            level.retain(|index| !mem::replace(&mut seen[*index], true));
            level.sort_unstable_by_key(|index| Reverse((all[*index].version, *index)));
            order.extend(&level);
            level = level.iter().flat_map(|index| all[*index].references).copied().collect();
        }
        order.extend((0..all.len()).rev().filter(|index| !seen[*index]));
        order
    }
}

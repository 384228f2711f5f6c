//! What groups lose when read-only copies are deleted. Their offsets go with them, and the next copy starts from the source's.

use std::collections::BTreeSet;

use super::{
    groups::{Ends, Groups},
    some_of,
};

/// Copies that are about to be deleted.
#[derive(Clone, Copy, Debug)]
pub struct Deletion<'a> {
    /// Their names.
    pub topics: &'a BTreeSet<&'a str>,
    /// Those of this cluster.
    pub groups: &'a Groups,
    /// Those that belong here. The source may have been tidied, so their copied offsets count too.
    pub moved: &'a BTreeSet<&'a str>,
}

impl<'a> Deletion<'a> {
    /// The groups with a position of their own in the topics. `with_trials`: also those whose commits do not count as progress.
    #[must_use]
    pub fn readers(self, with_trials: bool) -> Vec<&'a str> {
        let is_trial = |id: &str| {
            self.groups.returned.contains(id)
                && self.groups.offsets[id].keys().any(|(topic, _)| self.topics.contains(topic.as_str()))
        };
        self.ids().filter(|id| self.progress(id).next().is_some() || with_trials && is_trial(id)).collect()
    }

    /// Errors: why a copy of the offsets within `ends` to the source would not keep the position of each reader.
    pub fn check(self, ends: &Ends) -> Result<(), String> {
        let readers = self.readers(false);
        let running =
            Vec::from_iter(readers.iter().filter(|id| self.groups.active.iter().any(|one| one == *id)));
        if !running.is_empty() {
            return Err(format!("these still have members here, so stop them: {}", some_of(running)));
        }
        let lost =
            Vec::from_iter(readers.iter().filter(|id| self.progress(id).any(|one| !ends.contains_key(one))));
        if lost.is_empty() {
            Ok(())
        } else {
            Err(format!("these have read partitions that the mirror is not copying now: {}", some_of(lost)))
        }
    }

    fn ids(self) -> impl Iterator<Item = &'a str> {
        self.groups.offsets.keys().map(String::as_str)
    }

    fn progress(self, id: &str) -> impl Iterator<Item = &'a (String, i32)> {
        let copies = self.groups.copies.get(id).filter(|_| !self.moved.contains(id));
        self.groups.offsets[id].keys().filter(move |one| {
            self.topics.contains(one.0.as_str()) && copies.is_none_or(|copies| !copies.contains(*one))
        })
    }
}

#[cfg(test)]
mod tests {
    use semel_model::Offset;

    use super::*;
    use crate::catalog::offsets::Committed;

    #[test]
    fn a_deletion_waits_for_each_reader_whose_position_would_be_lost() {
        let (at, mut groups) = (|topic: &str| (topic.to_owned(), 0), Groups::default());
        for (id, topic) in [("moved", "a"), ("copied", "a"), ("trial", "a"), ("other", "b")] {
            let committed = Committed { offset: Offset(5), metadata: String::new() };
            groups.offsets.insert(id.to_owned(), [(at(topic), committed)].into());
        }
        groups.copies.extend(["copied", "trial"].map(|id| (id.to_owned(), [at("a")].into())));
        groups.returned.insert("trial".to_owned());
        groups.active.push("other".to_owned());
        let (topics, ends) = (&BTreeSet::from(["a"]), Ends::from([(at("a"), Offset(9))]));
        let (none, all) = (&BTreeSet::new(), &BTreeSet::from(["copied", "other"]));
        assert_eq!(Deletion { topics, groups: &groups, moved: all }.readers(false), ["copied", "moved"]);
        let deletion = Deletion { topics, groups: &groups, moved: none };
        assert_eq!(
            (deletion.readers(false), deletion.readers(true)),
            (vec!["moved"], vec!["moved", "trial"])
        );
        assert_eq!(deletion.check(&ends), Ok(()));
        assert!(deletion.check(&Ends::new()).unwrap_err().ends_with("copying now: moved"));
        groups.active.push("moved".to_owned());
        assert!(
            Deletion { topics, groups: &groups, moved: none }
                .check(&ends)
                .unwrap_err()
                .ends_with("stop them: moved")
        );
    }
}

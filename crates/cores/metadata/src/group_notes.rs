//! What brokers note about a group: where it runs, its positions in deleted copies, and the owner of its dead letters.
//!
//! Each note is also a setting of the group, by whose text requests read and change it.

use std::{collections::BTreeMap, fmt, net::IpAddr, sync::Arc};

use semel_model::{Offset, PartitionIndex, TopicId};

use crate::{
    ClusterImage, Configs,
    acl::USER,
    config::group::{SEMEL_DEADLETTERQUEUE_OWNER, SEMEL_MIRROR_OWNER, SEMEL_MIRROR_POSITIONS},
};

/// The whole state of one note. An empty one is removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupNote {
    /// One for each source of mirrors. As text: `CLUSTER here orders=120;OTHER source`.
    MirrorOwners(Vec<MirrorOwner>),
    /// One for each topic. As text: `orders COPY ORIGINAL 0=120 1=7;…`.
    KeptPositions(Vec<KeptPositions>),
    /// As text: `User:NAME@ADDRESS`.
    DeadLetterOwner(Option<DeadLetterOwner>),
}

/// Whether a group runs in this cluster or in a mirror's source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorOwner {
    /// The source's cluster id, as one word.
    pub source: String,
    /// Whether it runs in this cluster.
    pub is_here: bool,
    /// For each topic, the sum of the offsets that it has left behind in the other cluster.
    pub sums: BTreeMap<String, i64>,
}

/// A group's positions in a mirrored topic whose copy is deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptPositions {
    /// The topic's name.
    pub topic: String,
    /// The id of the deleted copy.
    pub copy: TopicId,
    /// The source's id of the topic.
    pub original: TopicId,
    /// The committed offsets.
    pub offsets: BTreeMap<PartitionIndex, Offset>,
}

/// The user whose ACLs apply when a group's dead-letter records are written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterOwner {
    /// The user who changed the settings last.
    pub user: String,
    /// The address that they came from, as ACLs may name one.
    pub host: Option<IpAddr>,
}

/// All notes about one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupNotes {
    /// See [`GroupNote::MirrorOwners`].
    pub mirror_owners: Vec<MirrorOwner>,
    /// See [`GroupNote::KeptPositions`].
    pub kept_positions: Vec<KeptPositions>,
    /// See [`GroupNote::DeadLetterOwner`].
    pub dead_letter_owner: Option<DeadLetterOwner>,
}

static NO_NOTES: GroupNotes =
    GroupNotes { mirror_owners: Vec::new(), kept_positions: Vec::new(), dead_letter_owner: None };

impl GroupNotes {
    /// Those that are not empty.
    pub(crate) fn all(&self) -> impl Iterator<Item = GroupNote> {
        let owners =
            (!self.mirror_owners.is_empty()).then(|| GroupNote::MirrorOwners(self.mirror_owners.clone()));
        let kept =
            (!self.kept_positions.is_empty()).then(|| GroupNote::KeptPositions(self.kept_positions.clone()));
        let letters = self.dead_letter_owner.clone().map(|owner| GroupNote::DeadLetterOwner(Some(owner)));
        [owners, kept, letters].into_iter().flatten()
    }
}

impl GroupNote {
    /// The name of its setting.
    #[must_use]
    pub fn setting(&self) -> &'static str {
        match self {
            Self::MirrorOwners(_) => SEMEL_MIRROR_OWNER.name(),
            Self::KeptPositions(_) => SEMEL_MIRROR_POSITIONS.name(),
            Self::DeadLetterOwner(_) => SEMEL_DEADLETTERQUEUE_OWNER.name(),
        }
    }

    /// `None` for any other setting. Malformed entries are left out, so only a well-formed text is displayed as it was given.
    #[must_use]
    pub fn parse(setting: &str, text: &str) -> Option<Self> {
        let entries = text.split_terminator(';');
        if setting == SEMEL_MIRROR_OWNER.name() {
            Some(Self::MirrorOwners(entries.filter_map(MirrorOwner::parse).collect()))
        } else if setting == SEMEL_MIRROR_POSITIONS.name() {
            Some(Self::KeptPositions(entries.filter_map(KeptPositions::parse).collect()))
        } else if setting == SEMEL_DEADLETTERQUEUE_OWNER.name() {
            // Without an owner the broker's own rights apply, so a malformed one must stay an owner.
            let (user, host) =
                text.strip_prefix(USER).and_then(|rest| rest.rsplit_once('@')).unwrap_or((text, ""));
            let owner = DeadLetterOwner { user: user.to_owned(), host: host.parse().ok() };
            Some(Self::DeadLetterOwner((!text.is_empty()).then_some(owner)))
        } else {
            None
        }
    }
}

impl MirrorOwner {
    fn parse(entry: &str) -> Option<Self> {
        let mut words = entry.split(' ');
        let (source, side) = (words.next()?, words.next().filter(|side| ["here", "source"].contains(side))?);
        let sum = |word: &str| {
            word.split_once('=').and_then(|(topic, sum)| Some((topic.to_owned(), sum.parse().ok()?)))
        };
        Some(Self {
            source: source.to_owned(),
            is_here: side == "here",
            sums: words.map(sum).collect::<Option<_>>()?,
        })
    }
}

impl KeptPositions {
    fn parse(entry: &str) -> Option<Self> {
        let mut words = entry.split(' ');
        let (topic, copy, original) =
            (words.next()?, TopicId::parse(words.next()?)?, TopicId::parse(words.next()?)?);
        let offsets = words.filter_map(|word| {
            let (partition, offset) = word.split_once('=')?;
            Some((PartitionIndex(partition.parse().ok()?), Offset(offset.parse().ok()?)))
        });
        Some(Self { topic: topic.to_owned(), copy, original, offsets: offsets.collect() })
    }
}

impl fmt::Display for GroupNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = |index| if index == 0 { "" } else { ";" };
        match self {
            Self::MirrorOwners(owners) => owners.iter().enumerate().try_for_each(|(index, owner)| {
                write!(
                    f,
                    "{}{} {}",
                    separator(index),
                    owner.source,
                    if owner.is_here { "here" } else { "source" }
                )?;
                owner.sums.iter().try_for_each(|(topic, sum)| write!(f, " {topic}={sum}"))
            }),
            Self::KeptPositions(topics) => topics.iter().enumerate().try_for_each(|(index, kept)| {
                write!(f, "{}{} {} {}", separator(index), kept.topic, kept.copy, kept.original)?;
                kept.offsets.iter().try_for_each(|(partition, offset)| write!(f, " {partition}={offset}"))
            }),
            Self::DeadLetterOwner(None) => Ok(()),
            Self::DeadLetterOwner(Some(DeadLetterOwner { user, host })) => {
                write!(f, "{USER}{user}@")?;
                host.map_or(Ok(()), |host| write!(f, "{host}"))
            }
        }
    }
}

impl ClusterImage {
    /// The notes about a group.
    #[must_use]
    pub fn group_notes(&self, id: &str) -> &GroupNotes {
        self.group_notes.get(id).map_or(&NO_NOTES, |notes| notes)
    }

    /// The groups that have notes, in order.
    pub fn noted_groups(&self) -> impl Iterator<Item = &str> {
        self.group_notes.keys().map(|id| &**id)
    }

    /// A group's own settings as requests see them: with its notes.
    #[must_use]
    pub fn group_configs_with_notes(&self, id: &str) -> Configs {
        let mut configs = self.group_configs(id).clone();
        for note in self.group_notes(id).all() {
            configs.insert(note.setting().into(), note.to_string().into());
        }
        configs
    }

    pub(crate) fn set_group_note(&mut self, id: &Arc<str>, note: GroupNote) {
        let notes = Arc::make_mut(self.group_notes.entry(id.clone()).or_default());
        match note {
            GroupNote::MirrorOwners(owners) => notes.mirror_owners = owners,
            GroupNote::KeptPositions(kept) => notes.kept_positions = kept,
            GroupNote::DeadLetterOwner(owner) => notes.dead_letter_owner = owner,
        }
        if *notes == NO_NOTES {
            self.group_notes.remove(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::validate::canonical_group;

    #[test]
    fn an_owner_is_stored_as_it_is_whatever_its_name() {
        for user in ["ann", "ann@example.com", " admin ", "CN=app,O=a@10.0.0.1", ""] {
            for host in [None, "10.0.0.2".parse().ok(), "::1".parse().ok()] {
                let note = GroupNote::DeadLetterOwner(Some(DeadLetterOwner { user: user.to_owned(), host }));
                let stored = canonical_group(note.setting(), &note.to_string(), None).unwrap();
                assert_eq!(GroupNote::parse(note.setting(), &stored), Some(note));
            }
        }
    }

    #[test]
    fn only_a_well_formed_text_reads_back() {
        let kept = "orders 3O5T8gDaRuieqYfHutfWuA kZNESojCRz2zmxydz8ZG3Q 0=7 2=1 10=3";
        for (setting, text, shown) in [
            ("semel.mirror.owner", "b here a=1 c=-2;a source", "b here a=1 c=-2;a source"),
            ("semel.mirror.owner", "b nowhere;a source", "a source"),
            ("semel.mirror.positions", kept, kept),
            ("semel.mirror.positions", "orders 0=7", ""),
            ("semel.deadletterqueue.owner", "ann", "User:ann@"),
        ] {
            assert_eq!(GroupNote::parse(setting, text).unwrap().to_string(), shown);
        }
    }
}

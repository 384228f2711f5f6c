//! ListGroups.

use std::{collections::BTreeSet, sync::Arc};

use semel_rsm::Outcome;

use crate::{
    ids::GroupId,
    machine::{Group, GroupState, Reply},
};

/// Which groups the shard has. Answered [`Reply::Listed`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListGroups {
    /// Kafka's names, in any case and with any space around them; empty: all.
    pub states: Vec<String>,
    /// `classic`, `consumer`, `streams` or `share`, in any case; empty: all.
    pub types: Vec<String>,
}

/// A group in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    /// Which group.
    pub group_id: GroupId,
    /// `consumer`, …; empty for a group that only has offsets.
    pub protocol_type: Arc<str>,
    /// Kafka's name.
    pub state: &'static str,
    /// `classic`, `consumer`, `streams` or `share`.
    pub group_type: &'static str,
}

impl Group {
    pub(crate) fn list(&self, request: &ListGroups) -> Outcome<Self> {
        // Sets, so that a long filter is not read again for each group.
        let accepts = |filter: &BTreeSet<String>, value: &str| {
            filter.is_empty() || filter.contains(&value.to_ascii_lowercase())
        };
        let states = request.states.iter().map(|state| state.trim().to_ascii_lowercase()).collect();
        let types = request.types.iter().map(|name| name.to_ascii_lowercase()).collect();
        let none: Arc<str> = Arc::from("");
        let with_protocol = self.groups.iter().map(|(group_id, group)| {
            let (group_type, state) = group.names();
            let protocol_type = match group {
                GroupState::Classic(group) => group.protocol_type.as_ref().unwrap_or(&none).clone(),
                GroupState::Consumer(_) | GroupState::Streams(_) | GroupState::Share(_) => group_type.into(),
            };
            ListedGroup { group_id: group_id.clone(), protocol_type, state, group_type }
        });
        let bare = self.offsets.groups().filter(|group_id| !self.groups.contains_key(*group_id));
        let bare = bare.map(|group_id| ListedGroup {
            group_id: group_id.clone(),
            protocol_type: none.clone(),
            state: "Empty",
            group_type: "classic",
        });
        let groups = with_protocol
            .chain(bare)
            .filter(|group| accepts(&states, group.state) && accepts(&types, group.group_type));
        Outcome::read(Reply::Listed(groups.collect()))
    }
}

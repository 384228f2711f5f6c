//! DeleteGroups.

use std::collections::BTreeSet;

use semel_rsm::Outcome;

use crate::{
    classic::ClassicState,
    error::Error,
    ids::GroupId,
    machine::{Group, GroupState, Record, Reply},
    share,
};

/// To forget a group without members and its offsets. Answered [`Reply::Done`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteGroup {
    /// Which group.
    pub group_id: GroupId,
}

impl Group {
    pub(crate) fn delete(&self, request: &DeleteGroup) -> Result<Outcome<Self>, Error> {
        let group_id = &request.group_id;
        let group = self.groups.get(group_id);
        let has_members = match group {
            Some(GroupState::Classic(group)) => group.state != ClassicState::Empty,
            Some(group) => group.has_members(),
            None => false,
        };
        if has_members {
            return Err(Error::NonEmptyGroup);
        }
        // What an open transaction would commit for the group goes as well.
        let keys =
            self.offsets.of_group(group_id).map(|(key, _)| key).chain(self.offsets.undecided_of(group_id));
        let keys: BTreeSet<_> = keys.cloned().collect();
        if group.is_none() && keys.is_empty() {
            return Err(Error::GroupIdNotFound(group_id.to_string()));
        }
        let mut records: Vec<Record> =
            keys.into_iter().map(|key| Record::Offset { key, offset: None }).collect();
        let progress = self.progress_of(group_id).map(|(of, _)| share::Change::Progress(of, None));
        records.extend(share::records(group_id, progress));
        records.extend(group.into_iter().flat_map(|group| group.removed(group_id)));
        records.push(Record::ExpiryChecked(group_id.clone(), None));
        Ok(Outcome::write(records, Reply::Done))
    }
}

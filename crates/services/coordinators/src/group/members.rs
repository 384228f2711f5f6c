//! The memory of groups' members, charged to the principals that brought them. The log does not say who that was, so after a shard has
//! moved a member is charged when it next describes itself.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use semel_group::{Error, Group, GroupId, MemberFootprint};
use semel_model::PartitionIndex;
use semel_runtime::budget::{Budget, Permit};

use crate::runtime::{charges::ChargeTable, principal};

/// For one user alone, at one coordinator.
pub(crate) const MEMBER_BYTES_MAX: usize = 512 << 20;

/// A request at work holds a clone, as the committed state may not have its member yet.
pub(crate) type MemberCharge = Arc<Permit>;

type Charges = BTreeMap<PartitionIndex, BTreeMap<GroupId, ChargeTable<Arc<str>, MemberCharge>>>;

pub(crate) struct MemberBudget {
    budget: Budget,
    charges: Mutex<Charges>,
}

impl MemberBudget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { budget: Budget::new("group_member_bytes", bytes_max), charges: Mutex::default() }
    }

    /// A member that is charged already and does not grow is never refused.
    pub(crate) fn admit(
        &self,
        shard: PartitionIndex,
        member: &MemberFootprint,
    ) -> Result<MemberCharge, Error> {
        let known = || {
            let mut charges = self.lock();
            let known = charges.get_mut(&shard)?.get_mut(&member.group_id)?.renew(member.name.as_ref()?)?;
            (known.amount() >= member.bytes).then(|| known.clone())
        };
        if let Some(charge) = known() {
            return Ok(charge);
        }
        let permit = self.budget.of(principal::current()).try_acquire(member.bytes);
        let charge = Arc::new(permit.ok_or(Error::GroupMaxSizeReached)?);
        if let Some(name) = &member.name {
            self.keep(shard, member.group_id.clone(), name.clone(), charge.clone());
        }
        Ok(charge)
    }

    /// Holds a charge for as long as the group has the member.
    pub(crate) fn keep(
        &self,
        shard: PartitionIndex,
        group_id: GroupId,
        name: Arc<str>,
        charge: MemberCharge,
    ) {
        self.lock().entry(shard).or_default().entry(group_id).or_default().insert(name, charge);
    }

    /// Gives back the charges of members that have gone.
    pub(crate) fn sweep(&self, shard: PartitionIndex, committed: &Group) {
        self.lock().entry(shard).or_default().retain(|group_id, members| {
            let names = committed.member_names(group_id);
            members.sweep(|name, charge| names.contains(&**name) || Arc::strong_count(charge) > 1)
        });
    }

    pub(crate) fn retain_shards(&self, held: &[PartitionIndex]) {
        self.lock().retain(|shard, _| held.contains(shard));
    }

    fn lock(&self) -> MutexGuard<'_, Charges> {
        self.charges.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

//! What a thread has allowed lately. A client asks for the same with every request, and a decision looks at many cold cache lines.

use std::{
    cell::RefCell,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    net::IpAddr,
    sync::Arc,
};

use semel_metadata::{
    access::AccessControl,
    acl::{Acls, Operation, Resource, ResourceType, Subject},
};

use crate::access::ClientRules;

const SLOTS: usize = 1024;
/// Longer names are not remembered.
const NAME_BYTES_MAX: usize = 256;

thread_local! {
    static ALLOWED: RefCell<Allowed> = RefCell::default();
}

#[derive(Default)]
struct Allowed {
    /// Holding them keeps their addresses from being used again.
    rules: Option<(Arc<AccessControl>, Acls)>,
    /// Rises with each change of `rules`, from 1.
    generation: u64,
    slots: Vec<Slot>,
}

#[derive(Default)]
struct Slot {
    generation: u64,
    right: Option<(Operation, ResourceType)>,
    host: Option<IpAddr>,
    user: String,
    name: String,
}

/// What [`ClientRules::decide`] says.
pub(crate) fn allows(
    access: &Arc<AccessControl>,
    acls: &Acls,
    subject: Subject<'_>,
    operation: Operation,
    resource: Resource<'_>,
) -> bool {
    ALLOWED.with_borrow_mut(|Allowed { rules, generation, slots }| {
        if !rules.as_ref().is_some_and(|known| Arc::ptr_eq(&known.0, access) && known.1.is_same(acls)) {
            *rules = Some((access.clone(), acls.clone()));
            *generation += 1;
            slots.resize_with(SLOTS, Slot::default);
        }
        let mut hasher = DefaultHasher::new();
        (subject.user, subject.host, operation as i32, resource.name).hash(&mut hasher);
        let (slot, right) = (&mut slots[hasher.finish() as usize % SLOTS], Some((operation, resource.kind)));
        if (slot.generation, slot.right, slot.host, &*slot.user, &*slot.name)
            == (*generation, right, subject.host, subject.user, resource.name)
        {
            return true;
        }
        let is_allowed = ClientRules::new(acls, &access.policy, subject).decide(operation, resource).allows();
        if is_allowed && subject.user.len().max(resource.name.len()) <= NAME_BYTES_MAX {
            (slot.generation, slot.right, slot.host) = (*generation, right, subject.host);
            subject.user.clone_into(&mut slot.user);
            resource.name.clone_into(&mut slot.name);
        }
        is_allowed
    })
}

#[cfg(test)]
mod tests {
    use semel_metadata::{acl::Policy, testing::allow_read};

    use super::*;

    #[test]
    fn what_is_remembered_is_for_no_other_question_and_no_other_rules() {
        let access = |users| Arc::new(AccessControl { policy: Policy::new(users, false), is_enforced: true });
        let acl = allow_read("User:a", "10.0.0.1", "t");
        let (usual, mut acls) = (access(""), Acls::default());
        let a = Subject { user: "a", host: Some([10, 0, 0, 1].into()) };
        let reads = |access: &Arc<AccessControl>, acls: &Acls| {
            allows(access, acls, a, Operation::Read, Resource::topic("t"))
        };
        acls.insert(&acl);
        assert!(reads(&usual, &acls) && reads(&usual, &acls));
        assert!(!allows(&usual, &acls, a, Operation::Write, Resource::topic("t")));
        assert!(!allows(&usual, &acls, a, Operation::Read, Resource::group("t")));
        // Some of these fall into the slot of the allowed one.
        for number in 2..10 * SLOTS as u32 {
            let (other, host) = (number.to_string(), Some(number.to_be_bytes().into()));
            assert!(!allows(&usual, &acls, a, Operation::Read, Resource::topic(&other)));
            assert!(!allows(
                &usual,
                &acls,
                Subject { user: &other, ..a },
                Operation::Read,
                Resource::topic("t")
            ));
            assert!(!allows(&usual, &acls, Subject { host, ..a }, Operation::Read, Resource::topic("t")));
        }
        acls.remove(&acl);
        assert!(!reads(&usual, &acls));
        assert!(reads(&access("User:a"), &acls) && !reads(&access(""), &acls));
    }
}

//! ACLs change all at once or not at all, and only where every node can read them.

use semel_control::{Reply, Request, ops::alter_acls::AlterAcls};
use semel_metadata::{
    acl::{Acl, Filter},
    testing::allow_read,
};

use super::bench::{Bench, say};

pub(crate) fn reads(principal: &str, topic: &str) -> Acl {
    allow_read(principal, "*", topic)
}

pub(crate) fn replacing(principal: &str, topics: &[&str]) -> AlterAcls {
    AlterAcls {
        delete: vec![Filter { principal: Some(principal.into()), ..Filter::default() }],
        create: topics.iter().map(|topic| reads(principal, topic)).collect(),
        validate_only: false,
    }
}

fn alter(bench: &mut Bench, request: AlterAcls) -> Result<(Vec<Acl>, Vec<Acl>), String> {
    match bench.ask(Request::AlterAcls(request)) {
        Ok(Reply::AlteredAcls(altered)) => Ok((altered.deleted, altered.created)),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(say(&error)),
    }
}

#[test]
fn a_principals_rules_are_replaced_in_one_step_and_those_that_stay_never_leave() {
    let mut bench = Bench::with_brokers(1);
    alter(&mut bench, replacing("User:alice", &["a", "b"])).unwrap();
    alter(&mut bench, replacing("User:bob", &["a"])).unwrap();
    let (before, change) = (bench.image().clone(), replacing("User:alice", &["b", "c", "c"]));
    let expected = Ok((vec![reads("User:alice", "a")], vec![reads("User:alice", "c")]));

    assert_eq!(alter(&mut bench, AlterAcls { validate_only: true, ..change.clone() }), expected);
    assert!(
        alter(&mut bench, replacing("User:alice", &["c", ""])).unwrap_err().starts_with("InvalidRequest")
    );
    assert_eq!(bench.image(), &before);

    assert_eq!(alter(&mut bench, change.clone()), expected);
    assert_eq!(bench.image().index().0, before.index().0 + 1);
    let kept = [reads("User:bob", "a"), reads("User:alice", "b"), reads("User:alice", "c")];
    assert_eq!(Vec::from_iter(bench.image().acls().iter()), kept);
    assert_eq!(alter(&mut bench, change), Ok((Vec::new(), Vec::new())));
}

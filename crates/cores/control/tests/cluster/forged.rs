//! Messages that no correct controller sends.

use std::time::Duration;

use proptest::prelude::*;
use protobuf::{Message as _, ProtobufEnum as _};
use raft::eraftpb as pb;
use semel_control::{Error, NodeError};
use semel_metadata::ClusterImage;

use super::harness::{Cluster, bring_up_broker, keep, topic};

#[test]
fn a_deposed_leader_refuses_requests_of_the_same_turn() {
    let (mut cluster, leader) = Cluster::with_broker(3, 29);
    let next = (leader + 1) % 3;
    let term = cluster.nodes[leader].as_ref().unwrap().status().leadership.controller_epoch.0 as u64;
    let message = pb::Message {
        msg_type: pb::MessageType::MsgHeartbeat,
        from: next as u64 + 1,
        to: leader as u64 + 1,
        term: term + 1,
        ..pb::Message::default()
    };
    let bytes = message.write_to_bytes().unwrap();
    cluster.nodes[leader].as_mut().unwrap().receive(&bytes).unwrap();
    cluster.request(leader, topic("late".to_owned()), 1);
    assert!(matches!(cluster.answers[&1], Err(Error::NotController(_))), "{:?}", cluster.answers[&1]);
    for (_, _, bytes, _) in cluster.wire.iter().filter(|(from, ..)| *from == leader) {
        let mut sent = pb::Message::default();
        sent.merge_from_bytes(bytes).unwrap();
        assert_ne!(sent.get_msg_type(), pb::MessageType::MsgPropose, "it hands the change to another");
    }
}

#[test]
fn kinds_that_no_controller_sends_are_refused_by_name() {
    let mut cluster = Cluster::new(3, 31);
    let (leader, _) = cluster.elect();
    let node = cluster.nodes[leader].as_mut().unwrap();
    for kind in [
        pb::MessageType::MsgHup,
        pb::MessageType::MsgBeat,
        pb::MessageType::MsgPropose,
        pb::MessageType::MsgUnreachable,
        pb::MessageType::MsgSnapStatus,
        pb::MessageType::MsgCheckQuorum,
        pb::MessageType::MsgReadIndex,
        pb::MessageType::MsgReadIndexResp,
    ] {
        let from = (leader as u64 + 1) % 3 + 1;
        let message =
            pb::Message { msg_type: kind, from, to: leader as u64 + 1, term: 1, ..pb::Message::default() };
        let error = node.receive(&message.write_to_bytes().unwrap()).unwrap_err();
        assert!(matches!(error, NodeError::Refused { .. }));
        assert!(
            error.to_string().starts_with(&format!("raft message {kind:?} of controller {from} refused"))
        );
    }
    assert!(node.receive(b"\xff\xff").is_err());
    assert!(node.status().leadership.is_active);
}

/// A message as a broken or hostile peer may send it; small numbers, so that many of them fit.
fn forged() -> impl Strategy<Value = pb::Message> {
    let number = || {
        prop_oneof![
            12 => 0..24_u64,
            1 => Just(u64::MAX),
            1 => Just(u64::MAX - 1),
            1 => Just(i64::MAX as u64),
            1 => Just(i32::MAX as u64),
        ]
    };
    // Beside the leader's term mostly.
    let term = || prop_oneof![10 => 1..4_u64, 1 => 0..1_u64, 1 => number()];
    let entries = (number(), prop::collection::vec((0..8_u8, term()), 0..4));
    let bits = any::<(bool, bool, bool)>();
    (0..19_usize, 1..6_u64, (term(), term(), number(), number(), number()), entries, (number(), term()), bits)
        .prop_map(|(kind, from, (term, log_term, index, commit, hint), entries, snapshot, bits)| {
            let mut message = pb::Message {
                msg_type: pb::MessageType::values()[kind],
                from,
                term,
                log_term,
                index,
                commit,
                commit_term: log_term,
                reject_hint: hint,
                reject: bits.0,
                ..pb::Message::default()
            };
            // Mostly in order, after the anchor.
            let mut next = if bits.1 { index.wrapping_add(1) } else { entries.0 };
            for (step, term) in entries.1 {
                let mut entry = pb::Entry {
                    entry_type: pb::EntryType::values()
                        [usize::from(step == 7) + usize::from(bits.1 && step == 7)],
                    index: next,
                    term,
                    ..pb::Entry::default()
                };
                if step == 7 {
                    let mut change = pb::ConfChange::default();
                    change.set_change_type(pb::ConfChangeType::values()[(hint % 3) as usize]);
                    change.node_id = snapshot.0 % 6;
                    entry.data = change.write_to_bytes().unwrap().into();
                }
                message.entries.push(entry);
                next = next.wrapping_add(if step == 6 { 2 } else { 1 });
            }
            let meta = message.mut_snapshot().mut_metadata();
            (meta.index, meta.term) = snapshot;
            meta.mut_conf_state().set_voters(if bits.2 { vec![1, 2, 3] } else { vec![1, 2] });
            meta.mut_conf_state().set_learners(if bits.0 { vec![3, 4] } else { Vec::new() });
            message
        })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn no_message_makes_a_node_panic(
        at in 0..3_usize,
        is_fresh in any::<bool>(),
        steps in prop::collection::vec((forged(), 0..4_u8), 1..40),
    ) {
        let mut cluster = Cluster::new(3, 37);
        if !is_fresh {
            let (leader, _) = cluster.elect();
            bring_up_broker(&mut cluster, leader);
        }
        let image = keep(&cluster.arena.images, ClusterImage::new());
        let mut node = cluster.nodes[at].take().unwrap();
        for (mut message, after) in steps {
            message.to = at as u64 + 1;
            message.mut_snapshot().set_data(image.clone());
            // Refused or not, both are right.
            let _ = node.receive(&message.write_to_bytes().unwrap());
            cluster.now += Duration::from_millis(50);
            let moment = cluster.moment();
            if after == 3 {
                for _ in 0..12 {
                    node.tick(&moment).unwrap();
                }
            }
            // A node may stop on committed entries that make no sense, but by an error.
            if after != 0 && node.advance(&moment).is_err() {
                break;
            }
        }
    }
}

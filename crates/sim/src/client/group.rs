//! A group's coordinator as the Rust client speaks with it: what the client's shell and the coordinator's gRPC service make of a
//! request and its answer between them.

use std::{collections::BTreeMap, sync::Arc};

use semel_client_core::{
    consumer::{
        Heartbeat, Join, Joined, Member, MemberSubscription, Partitions, Position, Reason, Refused, Request,
        Response, TopicPartition,
    },
    producer::{Fate, Trouble},
};
use semel_group::{
    Error, InstanceId, MemberId, Reply, Request as Ask, classic, consumer,
    offsets::{
        commit::{Committer, NewOffset, OffsetCommit},
        fetch::OffsetFetch,
    },
};
use semel_kafka_wire::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, ErrorCode, KString,
    messages::consumer_protocol::TopicPartitions,
};
use semel_model::{LeaderEpoch, PartitionIndex, Regression, TopicId};

use super::finding::{answered, silent};
use crate::{
    message::{self, Failure, Told},
    world::NodeId,
};

/// What topics are called, and their ids.
pub(super) type Names = Vec<(Arc<str>, TopicId)>;

fn id_of(names: &Names, topic: &str) -> TopicId {
    names.iter().find(|(name, _)| **name == *topic).map_or(TopicId::ZERO, |(_, id)| *id)
}

fn name_of(names: &Names, topic: TopicId) -> Arc<str> {
    names.iter().find(|(_, id)| *id == topic).map_or_else(|| "".into(), |(name, _)| name.clone())
}

/// By its client's name and by the cluster's.
pub(super) fn place(names: &Names, of: &TopicPartition) -> semel_model::TopicPartition {
    semel_model::TopicPartition { topic: id_of(names, &of.topic), partition: of.partition }
}

fn wire(partitions: &Partitions) -> Vec<TopicPartitions> {
    let mut topics = BTreeMap::<Arc<str>, Vec<i32>>::new();
    partitions.iter().for_each(|of| topics.entry(of.topic.clone()).or_default().push(of.partition.get()));
    let topics = topics.into_iter();
    topics.map(|(topic, partitions)| TopicPartitions { topic: (&*topic).into(), partitions }).collect()
}

fn from_wire(topics: Vec<TopicPartitions>) -> Partitions {
    let each = topics.into_iter().flat_map(|one| {
        let topic: Arc<str> = (&*one.topic).into();
        one.partitions.into_iter().map(move |index| TopicPartition::new(topic.clone(), index))
    });
    each.collect()
}

/// `None`: it is not for a coordinator.
pub(super) fn ask(group: &str, request: Request, names: &Names) -> Option<Ask> {
    Some(match request {
        Request::Heartbeat(beat) => heartbeat(group, beat, names),
        Request::Join(join) => join_group(group, join),
        Request::Sync(sync) => {
            let part = |part: &Partitions| {
                let assigned_partitions = wire(part);
                let part = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
                part.to_bytes(3).unwrap_or_default()
            };
            Ask::Sync(classic::sync::SyncGroup {
                group_id: group.into(),
                generation: sync.member.epoch,
                member_id: MemberId(sync.member.id),
                instance_id: sync.member.instance_id.map(InstanceId),
                protocol_type: Some("consumer".into()),
                protocol: Some(sync.protocol),
                assignments: sync
                    .assignments
                    .iter()
                    .map(|(id, given)| (MemberId(id.clone()), part(given)))
                    .collect(),
            })
        }
        Request::ClassicHeartbeat(member) => Ask::Heartbeat(classic::heartbeat::Heartbeat {
            group_id: group.into(),
            generation: member.epoch,
            member_id: MemberId(member.id),
            instance_id: member.instance_id.map(InstanceId),
        }),
        Request::Leave(member) => Ask::Leave(classic::leave::LeaveGroup {
            group_id: group.into(),
            members: vec![classic::leave::Leaving {
                member_id: Some(MemberId(member.id)),
                instance_id: member.instance_id.map(InstanceId),
                reason: None,
            }],
        }),
        Request::Commit { member, positions, forward_only } => commit(group, member, positions, forward_only),
        Request::Positions(partitions) => {
            let mut topics = BTreeMap::<Arc<str>, Vec<PartitionIndex>>::new();
            partitions.into_iter().for_each(|of| topics.entry(of.topic).or_default().push(of.partition));
            let topics = Some(topics.into_iter().collect());
            Ask::Fetch(OffsetFetch { group_id: group.into(), member: None, topics, require_stable: true })
        }
        Request::Find { .. } | Request::Fetch { .. } | Request::Topics => return None,
    })
}

fn heartbeat(group: &str, beat: Heartbeat, names: &Names) -> Ask {
    let owned = beat.owned.map(|owned| {
        let mut topics = BTreeMap::<TopicId, Vec<i32>>::new();
        for of in owned {
            topics.entry(id_of(names, &of.topic)).or_default().push(of.partition.get());
        }
        topics.into_iter().collect()
    });
    let joins = beat.member.epoch == 0;
    Ask::Consumer(consumer::Request::Heartbeat(consumer::heartbeat::Heartbeat {
        group_id: group.into(),
        member_id: Some(MemberId(beat.member.id)),
        epoch: beat.member.epoch,
        instance_id: beat.member.instance_id.map(InstanceId),
        rack_id: None,
        rebalance_timeout: beat.about.as_ref().map(|about| about.rebalance_timeout),
        topics: beat.about.as_ref().map(|about| about.topics.iter().cloned().collect()),
        regex: beat.about.as_ref().map(|about| about.pattern.clone().unwrap_or_default()),
        assignor: beat.about.and_then(|about| about.assignor),
        owned: if joins { Some(owned.unwrap_or_default()) } else { owned },
        client_id: "c".into(),
        client_host: "h".into(),
        viewer: semel_metadata::access::Viewer::Node,
    }))
}

fn join_group(group: &str, join: Join) -> Ask {
    let protocols = join.protocols.into_iter().map(|(name, told)| {
        let subscription = ConsumerProtocolSubscription {
            topics: told.topics.iter().map(|topic| KString::from(&**topic)).collect(),
            user_data: Some(told.user_data),
            owned_partitions: wire(&told.owned),
            generation_id: told.generation,
            rack_id: None,
        };
        (name, subscription.to_bytes(3).unwrap_or_default())
    });
    Ask::Join(classic::join::JoinGroup {
        group_id: group.into(),
        member_id: Some(join.member.id).filter(|id| !id.is_empty()).map(MemberId),
        instance_id: join.member.instance_id.map(InstanceId),
        client_id: "c".into(),
        client_host: "h".into(),
        session_timeout: join.session_timeout,
        rebalance_timeout: join.rebalance_timeout,
        protocol_type: "consumer".into(),
        protocols: protocols.collect(),
        reason: None,
        requires_known_member_id: true,
        supports_skip_assignment: true,
    })
}

/// Beside each offset stands who commits it.
fn commit(
    group: &str,
    member: Option<Member>,
    positions: BTreeMap<TopicPartition, Position>,
    forward_only: bool,
) -> Ask {
    let member = member.unwrap_or(Member { id: "".into(), epoch: -1, instance_id: None });
    let metadata: Arc<str> = note(&member).into();
    let committer = Committer {
        member_id: MemberId(member.id),
        instance_id: member.instance_id.map(InstanceId),
        epoch: member.epoch,
    };
    let offsets = positions.into_iter().map(|(of, position)| NewOffset {
        topic: of.topic,
        partition: of.partition,
        offset: position.offset,
        leader_epoch: LeaderEpoch::NONE,
        metadata: metadata.clone(),
    });
    let offsets = offsets.collect();
    Ask::Commit(OffsetCommit {
        group_id: group.into(),
        committer,
        forward_only: forward_only && !Regression::CommitGoesBack.is_planted(),
        knows_epochs: true,
        retention: None,
        offsets,
    })
}

/// A static member keeps its name through its lives.
fn note(member: &Member) -> String {
    format!("{} {}", member.instance_id.as_ref().unwrap_or(&member.id), member.epoch)
}

/// What the client makes of a coordinator's answer.
pub(super) fn response(from: NodeId, answer: message::Answer, names: &Names) -> Result<Response, Refused> {
    let trouble = match answer {
        Ok(Told::Group(reply)) => return translate(reply, names),
        Err(Failure::Group(Error::MemberIdRequired(id))) => {
            return Ok(Response::Joined(Joined {
                member_id: id.0,
                generation: -1,
                protocol: "".into(),
                leads: false,
                members: Vec::new(),
                skip_assignment: false,
            }));
        }
        Err(Failure::Group(error)) => {
            Trouble { message: error.to_string().into(), ..answered(error.code(), &from.address()) }
        }
        Err(Failure::Unavailable(why)) => answered(why.code(), &from.address()),
        Err(Failure::Code(code)) => answered(code, &from.address()),
        Ok(Told::Transaction(_)) | Err(Failure::Transaction(_)) => silent(from),
    };
    Err(refused(&trouble))
}

pub(super) fn refused(trouble: &Trouble) -> Refused {
    Refused {
        reason: reason(trouble),
        message: format!("{} says {}", trouble.address, trouble.message).into(),
    }
}

/// What an attempt that failed means to a consumer.
fn reason(trouble: &Trouble) -> Reason {
    use ErrorCode as E;
    match ErrorCode::from_code(trouble.code).unwrap_or(E::UnknownServerError) {
        _ if trouble.fate != Fate::Answered => Reason::Unanswered,
        E::UnknownMemberId | E::FencedMemberEpoch | E::IllegalGeneration | E::GroupIdNotFound => {
            Reason::NotMember
        }
        E::StaleMemberEpoch => Reason::StaleEpoch,
        E::RebalanceInProgress => Reason::Rebalancing,
        E::FencedInstanceId => Reason::InstanceReplaced,
        E::UnreleasedInstanceId => Reason::InstanceInUse,
        E::OffsetOutOfRange => Reason::OutOfRange,
        E::UnknownTopicOrPartition | E::UnknownTopicId => Reason::NoPartition,
        _ if trouble.retriable => Reason::Unavailable,
        _ => Reason::Final,
    }
}

fn translate(reply: Reply, names: &Names) -> Result<Response, Refused> {
    let strange = |what: String| Refused { reason: Reason::Final, message: what.into() };
    Ok(match reply {
        Reply::Done | Reply::Left(_) => Response::Done,
        Reply::Joined(joined) => Response::Joined(joined_from(joined)),
        Reply::Synced(synced) if synced.assignment.is_empty() => Response::Synced(Partitions::new()),
        Reply::Synced(synced) => {
            let part = ConsumerProtocolAssignment::from_bytes(synced.assignment);
            let (_, part) = part.map_err(|error| strange(error.to_string()))?;
            Response::Synced(from_wire(part.assigned_partitions))
        }
        Reply::Consumer(consumer::Reply::Heartbeat(beaten)) => {
            let name = |of: &semel_model::TopicPartition| {
                TopicPartition::new(name_of(names, of.topic), of.partition.get())
            };
            Response::Heartbeat {
                epoch: beaten.epoch,
                interval: beaten.interval,
                assignment: beaten.assignment.map(|part| part.iter().map(name).collect()),
            }
        }
        Reply::Partitions(results) => match results.into_iter().find_map(Result::err) {
            None => Response::Committed(Vec::new()),
            Some(error) => return Err(strange(format!("a position was refused: {error}"))),
        },
        Reply::Fetched(fetched) => {
            let mut positions = BTreeMap::new();
            for (topic, partitions) in fetched.topics {
                for one in partitions {
                    // One that a transaction may still change makes the whole answer too early.
                    let offset =
                        one.offset.map_err(|error| refused(&answered(error.code(), "the coordinator")))?;
                    if let Some(committed) = offset {
                        let of = TopicPartition::new(topic.clone(), one.partition.get());
                        positions.insert(of, Position::from(committed.offset));
                    }
                }
            }
            Response::Positions(positions)
        }
        reply => return Err(strange(format!("{reply:?}"))),
    })
}

fn joined_from(joined: classic::join::Joined) -> Joined {
    let members = joined.members.into_iter().map(|member| {
        let told = ConsumerProtocolSubscription::from_bytes(member.metadata);
        let told = told.map(|(_, told)| told).unwrap_or_default();
        let subscription = MemberSubscription {
            topics: told.topics.iter().map(|topic| Arc::from(&**topic)).collect(),
            owned: from_wire(told.owned_partitions),
            generation: told.generation_id,
            rack: None,
            user_data: told.user_data.unwrap_or_default(),
        };
        (member.id.0, subscription)
    });
    Joined {
        leads: joined.leader == joined.member_id,
        generation: joined.generation,
        protocol: joined.protocol.unwrap_or_default(),
        skip_assignment: joined.skip_assignment,
        members: members.collect(),
        member_id: joined.member_id.0,
    }
}

//! Which coordinator holds which shard: as many for each as for any other, give or take one, and no more moves than
//! that takes.
//!
//! A shard whose owner lives moves in two steps: a successor is named and follows its log; once it is warm it gets the next
//! lease. The owner serves until the marker of that lease stands in the shard's log, and nothing that it acknowledged is
//! missing there. A shard whose owner is gone or isolated is leased anew at once.

use std::{cmp::Reverse, collections::BTreeMap};

use semel_metadata::{ClusterImage, CoordinatorId, CoordinatorKind, Record, Shard, ShardLease, probes::Peer};
use semel_model::{BrokerEpoch, BrokerId, CoordinatorEpoch, ProducerEpoch, ProducerId};

use crate::machine::Changes;

/// Shards that one sign of life of a successor moves. Each is without an owner for as long as its own move takes, not for as
/// long as all of them do; the next ones follow when the successor says again that it is warm.
const MOVES_MAX: usize = 4;

/// Brings the leases of a kind in line with who lives, and takes each move its next step. Without news it changes
/// nothing.
///
/// The successors of `warm` shards have read their logs to the end.
pub(crate) fn settle(changes: &mut Changes<'_>, kind: CoordinatorKind, warm: &[Shard]) {
    let image = changes.image().clone();
    let warm = &warm[..warm.len().min(MOVES_MAX)];
    let mut producer_ids = image.next_producer_id();
    let next = heirs(&image, kind).into_iter().filter_map(|(shard, heir)| {
        let state = next_state(&image, shard, heir, warm, &mut producer_ids)?;
        (image.lease(shard) != Some(&state)).then_some(state)
    });
    let next: Vec<ShardLease> = next.collect();
    if producer_ids > image.next_producer_id() {
        changes.push(Record::ProducerIdBlock {
            broker: BrokerId::NONE,
            epoch: BrokerEpoch::NONE,
            next_producer_id: producer_ids,
        });
    }
    for lease in next {
        changes.push(Record::ShardLease(lease));
    }
}

/// A shard's lease as it must be now, if it has one.
fn next_state(
    image: &ClusterImage,
    shard: Shard,
    heir: Option<CoordinatorId>,
    warm: &[Shard],
    producer_ids: &mut ProducerId,
) -> Option<ShardLease> {
    let Some(known) = image.lease(shard) else {
        // Before the metadata was restored the shard may have had leases, whose epochs are in the logs.
        let first = CoordinatorEpoch(image.history().restore().map_or(0, |restore| restore.first_epoch));
        return heir
            .map(|heir| ShardLease { lease_epoch: first, ..next_lease(shard, None, heir, producer_ids) });
    };
    let is_replaced = |id: &CoordinatorId| {
        image.is_peer_isolated(Peer::Coordinator(*id)) && heir.is_some_and(|heir| heir != *id)
    };
    let owner = known.owner.filter(|id| image.coordinator(*id).is_some() && !is_replaced(id));
    Some(match (owner, heir) {
        (None, Some(heir)) => next_lease(shard, Some(known), heir, producer_ids),
        (None, None) => ShardLease { owner: None, successor: None, ..known.clone() },
        (Some(owner), heir) => match heir.filter(|heir| *heir != owner) {
            Some(next) if known.successor == Some(next) && warm.contains(&shard) => {
                next_lease(shard, Some(known), next, producer_ids)
            }
            successor => ShardLease { successor, ..known.clone() },
        },
    })
}

fn next_lease(
    shard: Shard,
    earlier: Option<&ShardLease>,
    owner: CoordinatorId,
    producer_ids: &mut ProducerId,
) -> ShardLease {
    let mut fresh = || {
        let id = *producer_ids;
        *producer_ids = ProducerId(id.0.saturating_add(1));
        (id, ProducerEpoch::FIRST)
    };
    let ((producer_id, producer_epoch), retired_producer_id) = match earlier {
        None => (fresh(), None),
        // The last epoch is kept for the record that fences all others.
        Some(earlier) if earlier.producer_epoch.0 >= ProducerEpoch::EXHAUSTED.0 - 1 => {
            (fresh(), Some(earlier.producer_id))
        }
        // Whether an earlier owner came to fence the retired id is not known here: each one does it again.
        Some(earlier) => {
            ((earlier.producer_id, ProducerEpoch(earlier.producer_epoch.0 + 1)), earlier.retired_producer_id)
        }
    };
    ShardLease {
        shard,
        owner: Some(owner),
        // 2^31 leases of one shard do not happen.
        lease_epoch: CoordinatorEpoch(earlier.map_or(0, |earlier| earlier.lease_epoch.0.saturating_add(1))),
        producer_id,
        producer_epoch,
        retired_producer_id,
        successor: None,
    }
}

/// Where a shard stands while the spread is planned.
struct Place {
    shard: Shard,
    owner: Option<CoordinatorId>,
    /// Who has it when the moves under way are done.
    heir: Option<CoordinatorId>,
}

/// Who is to hold each shard in the end. `None`: every coordinator that lives is about to stop.
fn heirs(image: &ClusterImage, kind: CoordinatorKind) -> Vec<(Shard, Option<CoordinatorId>)> {
    let staying = image.serving_coordinators(kind).filter(|member| !member.stopping);
    let mut load: BTreeMap<CoordinatorId, usize> = staying.map(|member| (member.id, 0)).collect();
    let mut places: Vec<Place> = image.shards(kind).map(|shard| place(image, shard, &load)).collect();
    for heir in places.iter().filter_map(|place| place.heir) {
        load.entry(heir).and_modify(|count| *count += 1);
    }
    let share = shares(&load, places.len());
    let room = |load: &BTreeMap<_, usize>, id: &CoordinatorId| share[id].saturating_sub(load[id]);
    // What nobody has, then what has not moved yet, and only then what would have to move.
    let rounds: [fn(&Place) -> bool; 3] =
        [|place| place.heir.is_none(), |place| place.heir != place.owner, |place| place.heir == place.owner];
    for is_of_round in rounds {
        for place in places.iter_mut().filter(|place| is_of_round(place)) {
            if place.heir.is_some_and(|heir| load[&heir] <= share[&heir]) {
                continue;
            }
            let stays = place.owner.filter(|owner| load.contains_key(owner) && room(&load, owner) > 0);
            let emptiest = || load.keys().copied().max_by_key(|id| (room(&load, id), Reverse(*id)));
            let Some(to) = stays.or_else(emptiest).filter(|to| room(&load, to) > 0) else { continue };
            if let Some(from) = place.heir.replace(to) {
                load.entry(from).and_modify(|count| *count -= 1);
            }
            load.entry(to).and_modify(|count| *count += 1);
        }
    }
    places.into_iter().map(|place| (place.shard, place.heir)).collect()
}

fn place(image: &ClusterImage, shard: Shard, staying: &BTreeMap<CoordinatorId, usize>) -> Place {
    let lease = image.lease(shard);
    let stays = |id: Option<CoordinatorId>| id.filter(|id| staying.contains_key(id));
    Place {
        shard,
        owner: lease.and_then(|lease| lease.owner),
        heir: lease.and_then(|lease| stays(lease.successor).or_else(|| stays(lease.owner))),
    }
}

/// How many shards each is to have. Those that have the most get the odd ones: they need not give them away.
fn shares(load: &BTreeMap<CoordinatorId, usize>, shards: usize) -> BTreeMap<CoordinatorId, usize> {
    let mut ids: Vec<CoordinatorId> = load.keys().copied().collect();
    ids.sort_by_key(|id| (Reverse(load[id]), *id));
    let (each, odd) = (shards / ids.len().max(1), shards % ids.len().max(1));
    ids.into_iter().enumerate().map(|(at, id)| (id, each + usize::from(at < odd))).collect()
}

//! Classic members hear of a rebalance only by the answer to a heartbeat, so each round of one takes a heartbeat interval. Here the
//! answer "all is well" is held back until just before the next heartbeat, and news leave at once.
//!
//! To a client that is a slow network, and the coordinator judges each heartbeat as ever. Only libraries that are known to go on
//! meanwhile are treated so (`semel.group.held.heartbeat.clients`): franz-go would wait with each transaction, and Java's consumer
//! gives up if its `request.timeout.ms` is shorter.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use semel_broker_ops::Coordinators;
use semel_kafka_gateway::{Answer, Reply};
use semel_kafka_wire::messages::HeartbeatRequest;
use semel_runtime::budget::{Budget, Permit};
use tokio::sync::watch;

use crate::{call::Call, groups, range::Range};

/// Just under the interval that clients have by default: none of their heartbeats is skipped.
const HOLD: Duration = Duration::from_millis(2950);
/// A watch ends when no answer was held at two moments so far apart, and one that has ended is not begun again for so long.
const IDLE: Duration = Duration::from_secs(10);
/// Generations that are watched at once for one user. Each takes a stream of the connection to its coordinator.
const WATCHES_MAX: usize = 1000;

/// The generations whose members' answers are held.
pub(crate) struct HeldHeartbeats {
    watches: Mutex<BTreeMap<(String, i32), Watch>>,
    slots: Budget,
}

impl Default for HeldHeartbeats {
    fn default() -> Self {
        Self { watches: Mutex::default(), slots: Budget::new("heartbeat_watches", WATCHES_MAX) }
    }
}

struct Watch {
    /// True when the generation has ended, or nobody can tell.
    is_over: watch::Receiver<bool>,
    was_used: bool,
    _slot: Permit,
}

pub(crate) fn heartbeat(
    coordinators: &Arc<Coordinators>,
    held: &Arc<HeldHeartbeats>,
    call: Call,
    request: HeartbeatRequest,
) -> Reply<Range> {
    let (coordinators, held, until) = (coordinators.clone(), held.clone(), call.received + HOLD);
    let bears_it = call.software.as_ref().is_some_and(|own| coordinators.may_hold_heartbeats_of(&own.name));
    Reply::in_turn(async move {
        let response = groups::heartbeat(&coordinators, &call, request.clone()).await;
        let watch = (bears_it && response.error_code.is_none())
            .then(|| watch(&coordinators, &held, &request, &call))
            .flatten();
        let Some(mut is_over) = watch else { return Reply::now(response) };
        let answer = Answer::new(response.clone());
        let news = Box::pin(async move {
            if tokio::time::timeout_at(until, is_over.wait_for(|is_over| *is_over)).await.is_err() {
                return Reply::now(response);
            }
            Reply::now(groups::heartbeat(&coordinators, &call, request).await)
        });
        Reply::Held { answer, news }
    })
}

/// Of the heartbeat's generation; `None`: its answers are not held.
fn watch(
    coordinators: &Coordinators,
    held: &Arc<HeldHeartbeats>,
    request: &HeartbeatRequest,
    call: &Call,
) -> Option<watch::Receiver<bool>> {
    let key = (request.group_id.to_string(), request.generation_id);
    let mut watches = held.watches.lock();
    if let Some(watch) = watches.get_mut(&key) {
        watch.was_used = true;
        // Also if it is over: that may have happened since the coordinator's answer, which is then asked for again.
        return Some(watch.is_over.clone());
    }
    let _slot = held.slots.of(&call.context).try_acquire(1)?;
    let (end, is_over) = watch::channel(false);
    watches.insert(key.clone(), Watch { is_over: is_over.clone(), was_used: true, _slot });
    // A watch ends with the broker, though its group may live for days.
    let (ended, held) = (coordinators.watch(request, call.version, HOLD), Arc::downgrade(held));
    tokio::spawn(async move {
        let was_used = || {
            let held = held.upgrade()?;
            let mut watches = held.watches.lock();
            std::mem::take(&mut watches.get_mut(&key)?.was_used).then_some(())
        };
        let idle = async {
            while was_used().is_some() {
                tokio::time::sleep(IDLE).await;
            }
        };
        tokio::select! {
            () = idle => {}
            () = ended => {
                end.send_replace(true);
                tokio::time::sleep(IDLE).await;
            }
        }
        if let Some(held) = held.upgrade() {
            held.watches.lock().remove(&key);
        }
    });
    Some(is_over)
}

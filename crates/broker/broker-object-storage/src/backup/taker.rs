//! A broker as the host of [`semel_object_storage::cut::take_cuts`].

use std::{collections::BTreeSet, time::Duration};

use futures::future::LocalBoxFuture;
use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::ClusterImage;
use semel_model::{BrokerId, Timestamp, TopicId};
use semel_object_storage::cut::{
    AttemptHost, Call, CoordinatorCall, Copies, CutName, CutStore, Damage, End, LeaderCall, LeaderUpload,
    Prepared, TakerEvent, TakerHost,
};
use semel_proto::internal::v1::UploadCutRequest;

use crate::backup::{Backups, holds::Holds, peers::Peers, store::BucketStore};

const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);

struct BrokerHost<'a> {
    backups: &'a Backups,
    peers: Peers<'a>,
    holds: Holds,
}

pub(crate) async fn run(backups: &Backups) {
    // A broker that has just started has yet to claim the store, which is no failure.
    drop(tokio::time::timeout(CLAIM_TIMEOUT, backups.storage.until_claimed()).await);
    let host = BrokerHost { backups, peers: Peers::new(backups), holds: Holds::default() };
    semel_object_storage::cut::take_cuts(&host, backups.membership.id).await;
}

impl AttemptHost for BrokerHost<'_> {
    fn monotonic(&self) -> Duration {
        self.backups.clock.monotonic()
    }

    fn sleep_until<'a>(&'a self, time: &'a dyn Fn() -> Duration) -> LocalBoxFuture<'a, ()> {
        Box::pin(self.backups.wait(Duration::ZERO, time))
    }

    fn read_index(&self) -> Call<'_, ClusterImage> {
        Box::pin(async {
            let is_current = self.backups.membership.reach_read_index().await;
            is_current.then(|| self.image()).ok_or_else(|| "they did not respond".to_owned())
        })
    }

    fn drain<'a>(&'a self, call: &'a CoordinatorCall, hold: Duration) -> Call<'a, BTreeSet<TopicId>> {
        Box::pin(self.holds.drain(call, hold))
    }

    fn release<'a>(&'a self, call: &'a CoordinatorCall) -> Call<'a, bool> {
        Box::pin(self.holds.release(call))
    }

    fn note_ends<'a>(&'a self, call: &'a LeaderCall) -> Call<'a, Vec<End>> {
        Box::pin(self.peers.note_ends(call))
    }
}

impl TakerHost for BrokerHost<'_> {
    fn now(&self) -> Timestamp {
        self.backups.now()
    }

    fn random(&self) -> u64 {
        RealEntropy.next_u64()
    }

    fn image(&self) -> ClusterImage {
        ClusterImage::clone(&self.backups.membership.metadata.image())
    }

    fn interval(&self) -> Duration {
        self.backups.interval()
    }

    fn retention(&self) -> Duration {
        self.backups.retention()
    }

    fn store(&self) -> Result<Box<dyn CutStore + '_>, String> {
        Ok(Box::new(BucketStore { bucket: self.backups.storage.claimed()?, metrics: &self.backups.metrics }))
    }

    fn prepare<'a>(&'a self, call: &'a LeaderCall, copies: Copies, repack_below: u64) -> Call<'a, Prepared> {
        Box::pin(self.peers.prepare(call, copies, repack_below))
    }

    fn upload(&self, leader: BrokerId, attempt: u64, number: u64, limit: Duration) -> Call<'_, LeaderUpload> {
        let request = UploadCutRequest { attempt, number, time_limit_ms: limit.as_millis() as u64 };
        Box::pin(self.peers.upload(leader, request))
    }

    fn abandon(&self, broker: BrokerId, attempt: u64) -> Call<'_, ()> {
        Box::pin(self.peers.abandon(broker, attempt))
    }

    fn newest_listed(&self) -> Option<CutName> {
        self.backups.progress.lock().listed
    }

    fn has_damage(&self) -> bool {
        self.backups.progress.lock().damage.is_some()
    }

    fn take_damage(&self) -> Option<(u64, Damage)> {
        let (number, damage) = self.backups.progress.lock().damage.take()?;
        Some((number, damage.into_iter().map(|(owner, error)| (owner, error.into())).collect()))
    }

    fn report(&self, event: TakerEvent) {
        let Backups { metrics, progress, clock, .. } = self.backups;
        let end_round = |error| {
            progress.lock().cut_error = error;
            self.backups.report();
        };
        match event {
            TakerEvent::CommitsPaused(pause) => metrics.commit_pause.observe(pause.as_secs_f64()),
            TakerEvent::CopyDropped => metrics.damaged_copies.inc(),
            TakerEvent::NewestCut(time, age) => {
                let stamp = Timestamp(clock.monotonic_stamp().0.saturating_sub(age.as_millis() as i64));
                let mut progress = progress.lock();
                (progress.cut_time, progress.cut_stamp) = (Some(time), Some(stamp));
            }
            TakerEvent::Completed => {
                metrics.cuts.inc();
                end_round(None);
            }
            TakerEvent::CatchingUp => end_round(None),
            TakerEvent::Failed(why) => {
                end_round(Some(why));
                metrics.failed_cuts.inc();
            }
        }
    }
}

//! The task that takes cuts: it makes an [`Attempt`], has the leaders upload, and writes the cut's object last.

use std::{collections::BTreeSet, error::Error, time::Duration};

use semel_metadata::ClusterImage;
use semel_model::{Backoff, BrokerId, Timestamp};

use crate::cut::{
    Copies, CutManifest, CutName, CutStore, Extent, LeaderCall, LeaderUpload, StoreError, TakerEvent,
    TakerHost, Void,
    attempt::{Attempt, Cut, PartitionCut, Starts},
    calls::{join_all, timeout, try_join_all},
    history,
    pacing::Pacing,
    survey,
};

/// An upload's time limit doubles while it is too short, as a compacted log must be copied between two compactions.
const UPLOAD_TIME_MIN: Duration = Duration::from_secs(30);
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(16 * 60);
/// Beyond an upload's time limit, for the objects that it has begun. It doubles while a slow link makes it too short.
const UPLOAD_GRACE_MIN: Duration = Duration::from_secs(180);
const UPLOAD_GRACE_MAX: Duration = Duration::from_secs(3600);
/// A cut continues one of so many newest cuts. The sweep relies on that to look only at the oldest ones.
pub const PARENT_DISTANCE_MAX: usize = 100;
const ABANDON_TIMEOUT: Duration = Duration::from_millis(500);
/// Shared objects stay for the retention period, and for so many cuts at least.
const REPACK_CUTS_MIN: u64 = 32;
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(10) };
/// Fewer failures in a row are ordinary, as when a leader changes.
const FAILURES_BEFORE_WARNING: u32 = 6;

/// A round that fails is reported and repeated, whatever the reason.
type RoundResult<T> = Result<T, Box<dyn Error>>;

struct Taker<'a> {
    host: &'a dyn TakerHost,
    me: BrokerId,
    pacing: Pacing,
    /// By the monotonic clock: until then commits are not paused again.
    rest_until: Duration,
    upload_time: Duration,
    upload_grace: Duration,
    base: Base,
}

/// What the next cut continues.
#[derive(Default)]
struct Base {
    /// If not, the bucket may have a newer cut.
    is_current: bool,
    /// The highest that was used.
    number: u64,
    parent: Option<CutName>,
    /// The parent's, with what was uploaded since.
    copies: Copies,
    /// The metadata that was uploaded last, and where it is.
    image: Option<(ClusterImage, Vec<Extent>)>,
    /// The damage that was found in the cuts up to this number is no longer in `copies`.
    repaired_to: u64,
}

/// Takes a cut in each interval. It is to be dropped when `me` is no longer the [`taker`](survey::taker).
pub async fn take_cuts(host: &dyn TakerHost, me: BrokerId) {
    let (pacing, base) = Default::default();
    let (upload_time, upload_grace) = (UPLOAD_TIME_MIN, UPLOAD_GRACE_MIN);
    let mut taker = Taker { host, me, pacing, rest_until: Duration::ZERO, upload_time, upload_grace, base };
    let mut failures = 0_u32;
    loop {
        let began = host.monotonic();
        let outcome = Box::pin(taker.round()).await.map_err(|error| error.to_string());
        failures = if outcome.is_ok() { 0 } else { failures.saturating_add(1) };
        match outcome {
            Ok(true) => {
                host.report(TakerEvent::Completed);
                host.sleep_until(&|| if host.has_damage() { began } else { began + host.interval() }).await;
            }
            Ok(false) => {
                host.report(TakerEvent::CatchingUp);
                tracing::info!("the backup is catching up");
            }
            Err(error) => {
                if failures == FAILURES_BEFORE_WARNING {
                    tracing::warn!(error, "cannot complete a backup cut, will keep trying");
                } else {
                    tracing::debug!(error, "cannot complete a backup cut");
                }
                host.report(TakerEvent::Failed(error));
                let delay = BACKOFF.delay(failures).min(host.interval().max(10 * BACKOFF.first));
                taker.rest_until = taker.rest_until.max(host.monotonic() + delay);
            }
        }
        host.sleep_until(&|| taker.rest_until).await;
    }
}

impl Taker<'_> {
    /// Whether the cut is complete. If not, the uploads ran out of time.
    async fn round(&mut self) -> RoundResult<bool> {
        let host = self.host;
        let store = host.store()?;
        let is_behind = host.newest_listed().is_some_and(|listed| listed.number > self.base.number);
        let is_reloaded = is_behind || !self.base.is_current;
        if is_reloaded {
            self.load(&*store).await?;
        }
        self.drop_damaged();

        let (id, began) = (host.random().max(1), host.monotonic());
        let (mut taken, time) = Box::pin(self.take(id, is_reloaded)).await?;
        let (number, before) = (self.base.number.saturating_add(1), self.base.copies.clone());
        let uploaded = self.upload(id, number, &mut taken).await;
        let is_complete = matches!(uploaded, Ok(true));
        if is_complete || self.base.copies != before {
            let parent = self.base.parent.map_or(0, |parent| parent.id);
            self.write(&*store, CutName { number, time, id, parent, is_complete }, &taken.image).await?;
        }
        if is_complete {
            self.upload_time = UPLOAD_TIME_MIN.max(self.upload_time * 7 / 8);
            self.upload_grace = UPLOAD_GRACE_MIN.max(self.upload_grace * 7 / 8);
            host.report(TakerEvent::NewestCut(time, host.monotonic().saturating_sub(began)));
        } else if uploaded.is_ok() {
            self.upload_time = UPLOAD_TIME_MAX.min(self.upload_time * 2);
        }
        uploaded
    }

    /// Continues the newest cut that is intact.
    async fn load(&mut self, store: &dyn CutStore) -> RoundResult<()> {
        let names = store.list_cuts().await?;
        let number = names.last().map_or(0, |last| last.number).max(self.base.number);
        let mut base = Base { is_current: true, number, ..Base::default() };
        for name in names.iter().rev().take(PARENT_DISTANCE_MAX) {
            let cut = match store.read_cut(*name).await {
                Err(StoreError::Damaged(error)) => {
                    tracing::error!(%error, "a backup cut cannot be restored");
                    continue;
                }
                cut => cut?,
            };
            base.parent = Some(*name);
            if self.may_continue(store, &cut).await? {
                base.copies = cut.partitions;
            } else {
                tracing::info!(
                    cut = name.number,
                    "the newest backup cut may be of another history, so everything is uploaded again"
                );
            }
            break;
        }
        if let Some(newest) = names.iter().rfind(|name| name.is_complete && Some(**name) <= base.parent) {
            let age = self.host.now().0.saturating_sub(newest.time.0).max(0);
            self.host.report(TakerEvent::NewestCut(newest.time, Duration::from_millis(age.unsigned_abs())));
        }
        self.base = base;
        Ok(())
    }

    /// Whether the leader epochs in the cut's copies still identify their records.
    async fn may_continue(&self, store: &dyn CutStore, cut: &CutManifest) -> RoundResult<bool> {
        let saved = match store.read_image(cut).await {
            Err(StoreError::Damaged(_)) => return Ok(false),
            saved => saved?,
        };
        let current = self.host.read_index().await.ok();
        let Some((continues, current)) =
            current.and_then(|one| Some((history::continues(&one, &saved)?, one)))
        else {
            return Err("the controllers have no leader".into());
        };
        if history::is_related(&current, &saved) {
            Ok(continues)
        } else {
            Err(history::unrelated(cut.name.number).into())
        }
    }

    fn drop_damaged(&mut self) {
        let found = self.host.take_damage();
        let Some((cut, damage)) = found.filter(|(cut, _)| *cut > self.base.repaired_to) else { return };
        for (owner, error) in damage {
            tracing::error!(cut, %error, "a backup cut cannot be restored, so the next cut uploads the data again");
            self.host.report(TakerEvent::CopyDropped);
            match owner {
                Some(id) => drop(self.base.copies.remove(&id)),
                None => self.base.image = None,
            }
        }
        self.base.repaired_to = self.base.number;
    }

    /// Returns the cut with the time just before commits were paused.
    async fn take(&mut self, id: u64, is_reloaded: bool) -> Result<(Cut, Timestamp), Void> {
        let (host, mut time) = (self.host, Timestamp::NONE);
        let mut attempt = Attempt::new(host, self.me, id, self.pacing.hold());
        let prepare = async |leaders: &[LeaderCall]| {
            let starts = self.prepare(leaders, is_reloaded).await;
            time = host.now();
            starts
        };
        let taken = attempt.run(prepare).await;
        if let Some(pause) = attempt.pause {
            host.report(TakerEvent::CommitsPaused(pause));
        }
        let rest = self.pacing.after(attempt.pause.unwrap_or_default(), taken.as_ref().err());
        self.rest_until = host.monotonic() + rest;
        if taken.is_err() {
            // A broker that this does not reach releases its logs later by itself.
            let image = host.image();
            let calls = image.alive_brokers().map(|broker| host.abandon(broker.id, id));
            timeout(host, ABANDON_TIMEOUT, join_all(calls)).await;
        }
        Ok((taken?, time))
    }

    async fn prepare(&mut self, leaders: &[LeaderCall], is_reloaded: bool) -> Result<Starts, String> {
        let Self { host, me, base, .. } = self;
        let kept_cuts = host.retention().as_millis() / host.interval().as_millis().max(1);
        let repack_below = base.number.saturating_sub(REPACK_CUTS_MIN.max(kept_cuts as u64));
        let calls = leaders.iter().map(|call| {
            let copies =
                call.partitions.iter().map(|id| (*id, base.copies.get(id).cloned().unwrap_or_default()));
            host.prepare(call, copies.collect(), repack_below)
        });
        let responses = try_join_all(calls).await?;
        if !is_reloaded && responses.iter().filter_map(|one| one.previous_taker).any(|taker| taker != *me) {
            base.is_current = false;
            return Err("another broker has taken cuts in the meantime".to_owned());
        }
        Ok(responses.into_iter().flat_map(|one| one.starts).collect())
    }

    /// Whether the backup has all of the cut now. Whatever was uploaded is in the base, also after an error.
    async fn upload(&mut self, attempt: u64, number: u64, taken: &mut Cut) -> RoundResult<bool> {
        let (host, limit, grace) = (self.host, self.upload_time, self.upload_grace);
        let leaders: BTreeSet<_> = taken.partitions.values().map(|part| part.leader).collect();
        let calls = leaders.into_iter().map(|leader| async move {
            (leader, timeout(host, limit + grace, host.upload(leader, attempt, number, limit)).await)
        });
        let (copies, mut is_complete, mut error) = (&mut self.base.copies, true, None);
        for (leader, response) in join_all(calls).await {
            let response = response.unwrap_or_else(|| {
                self.upload_grace = UPLOAD_GRACE_MAX.min(grace * 2);
                Err(format!("broker {leader}: its upload timed out"))
            });
            let upload =
                response.unwrap_or_else(|why| LeaderUpload { error: Some(why), ..Default::default() });
            copies.extend(upload.copies);
            // The copies begin where these end. Later pointers may lack records that the cut's consumers have yet to read.
            for pointer in &upload.tier_pointers {
                taken.image.apply(taken.image.index(), pointer);
            }
            is_complete &= !upload.is_out_of_time;
            error = error.or(upload.error);
        }
        copies.retain(|id, _| taken.partitions.contains_key(id));
        let is_copied = |(id, PartitionCut { end, .. }): (_, &PartitionCut)| {
            copies
                .get(id)
                .is_some_and(|copy| (copy.leader_epoch, copy.end) == (end.leader_epoch, end.high_watermark))
        };
        match error {
            Some(why) => Err(why.into()),
            None if is_complete && !taken.partitions.iter().all(is_copied) => {
                Err("a leader has left out a partition".into())
            }
            None => Ok(is_complete),
        }
    }

    async fn write(&mut self, store: &dyn CutStore, name: CutName, image: &ClusterImage) -> RoundResult<()> {
        let Self { host, me, base, .. } = self;
        let extents = match &base.image {
            Some((last, extents)) if last == image => extents.clone(),
            _ => store.write_image(name.number, image).await?,
        };
        base.image = Some((image.clone(), extents.clone()));
        let cluster_id = image.cluster_id().unwrap_or_default().to_owned();
        let cut = CutManifest { name, cluster_id, image: extents, partitions: base.copies.clone() };
        let is_taker = host.read_index().await.is_ok_and(|current| survey::taker(&current) == Some(*me));
        if !is_taker || host.interval().is_zero() {
            return Err(Void::Unconfirmed.into());
        }
        // Only the parent keeps the sweep from the objects that this cut inherits.
        if let Some(parent) = base.parent
            && let Err(error) = store.probe_cut(parent).await
        {
            base.is_current = !matches!(store.read_cut(parent).await, Err(StoreError::Damaged(_)));
            return Err(error.into());
        }
        // A write that fails may be stored all the same.
        base.number = name.number;
        let written = store.write_cut(&cut).await;
        base.is_current = !matches!(written, Err(StoreError::Damaged(_)));
        written?;
        base.parent = Some(name);
        Ok(())
    }
}

//! The task that takes cuts: it drives a [`semel_cut::Attempt`], has the leaders upload, and writes the cut's object last.

use std::time::Duration;

use bytes::Bytes;
use semel_backup::{
    Copies, Cut, CutName, DataObject, Extent, OBJECT_BYTES, decode_copies, history, list_all_cuts, read_cut,
    read_image, write_cut,
};
use semel_broker_bucket::Bucket;
use semel_cut::{Attempt, Pacing, Response, Step};
use semel_env::{Entropy as _, RealEntropy};
use semel_metadata::{ClusterImage, version};
use semel_model::{Timestamp, causes::one_line};
use semel_proto::{
    internal::v1::{UploadCutRequest, UploadCutResponse},
    metadata::{decode_batch, encode_image},
};

use crate::{Backups, backups::Duty, holds::Holds, peers::Peers, upload::new_object};

/// An upload's time limit doubles while it is too short, as a compacted log must be copied between two compactions.
const UPLOAD_TIME_MIN: Duration = Duration::from_secs(30);
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(16 * 60);
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Fewer failures in a row are ordinary, as when a leader changes.
const FAILURES_BEFORE_WARNING: u32 = 6;

struct Taker<'a> {
    backups: &'a Backups,
    peers: Peers<'a>,
    holds: Holds,
    pacing: Pacing,
    /// By the monotonic clock: until then commits are not paused again.
    rest_until: Duration,
    upload_time: Duration,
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
    image: Option<(Bytes, Vec<Extent>)>,
    /// The damage that was found in the cuts up to this number is no longer in `copies`.
    repaired_to: u64,
}

pub(crate) async fn run(backups: &Backups) {
    let mut taker = Taker {
        backups,
        peers: Peers::new(backups),
        holds: Holds::default(),
        pacing: Pacing::default(),
        rest_until: Duration::ZERO,
        upload_time: UPLOAD_TIME_MIN,
        base: Base::default(),
    };
    // A broker that has just started has yet to claim the store, which is no failure.
    drop(tokio::time::timeout(BACKOFF_MAX, backups.storage.until_claimed()).await);
    let mut failures = 0_u32;
    loop {
        let began = backups.clock.monotonic();
        let outcome = Box::pin(taker.round()).await;
        backups.progress.lock().cut_error = outcome.clone().err();
        backups.report();
        failures = if outcome.is_ok() { 0 } else { failures.saturating_add(1) };
        match outcome {
            Ok(true) => {
                let is_damaged = || backups.progress.lock().damage.is_some();
                backups.wait(began, || if is_damaged() { Duration::ZERO } else { backups.interval() }).await;
            }
            Ok(false) => tracing::info!("the backup is catching up"),
            Err(error) => {
                backups.metrics.failed_cuts.inc();
                if failures == FAILURES_BEFORE_WARNING {
                    tracing::warn!(error, "cannot complete a backup cut, will keep trying");
                } else {
                    tracing::debug!(error, "cannot complete a backup cut");
                }
                let backoff = BACKOFF_MIN * 2_u32.saturating_pow(failures - 1);
                tokio::time::sleep(backoff.min(backups.interval().clamp(10 * BACKOFF_MIN, BACKOFF_MAX)))
                    .await;
            }
        }
        backups.wait(Duration::ZERO, || taker.rest_until).await;
    }
}

impl Taker<'_> {
    /// Whether the cut is complete. If not, the uploads ran out of time.
    async fn round(&mut self) -> Result<bool, String> {
        let backups = self.backups;
        if backups.membership.metadata.image().metadata_version() < version::OBJECT_STORAGE {
            return Err(format!(
                "backups need metadata.version {}: finish the cluster's upgrade",
                version::OBJECT_STORAGE
            ));
        }
        let bucket = backups.storage.claimed()?;
        let is_behind = backups.progress.lock().listed.is_some_and(|listed| listed.number > self.base.number);
        let is_reloaded = is_behind || !self.base.is_current;
        if is_reloaded {
            self.load(&bucket).await?;
        }
        self.drop_damaged();

        let (id, stamp) = (RealEntropy.next_u64().max(1), backups.clock.monotonic_stamp());
        let taken = Box::pin(self.take(id, is_reloaded)).await;
        if taken.is_err() {
            self.peers.abandon(id).await;
        }
        let (mut taken, time) = taken?;
        let (number, before) = (self.base.number.saturating_add(1), self.base.copies.clone());
        let uploaded = self.upload(id, number, &mut taken).await;
        let is_complete = uploaded == Ok(true);
        if is_complete || self.base.copies != before {
            let name = CutName {
                number,
                time,
                id,
                parent: self.base.parent.map_or(0, |parent| parent.id),
                is_complete,
            };
            self.write(&bucket, name, &taken.image).await?;
        }
        if is_complete {
            self.upload_time = UPLOAD_TIME_MIN.max(self.upload_time * 7 / 8);
            backups.metrics.cuts.inc();
            let mut progress = backups.progress.lock();
            (progress.cut_time, progress.cut_stamp) = (Some(time), Some(stamp));
        } else if uploaded.is_ok() {
            self.upload_time = UPLOAD_TIME_MAX.min(self.upload_time * 2);
        }
        uploaded
    }

    /// Continues the newest cut that is intact.
    async fn load(&mut self, bucket: &Bucket) -> Result<(), String> {
        let names = list_all_cuts(bucket).await.map_err(|error| error.to_string())?;
        let number = names.last().map_or(0, |last| last.number).max(self.base.number);
        let mut base = Base { is_current: true, number, ..Base::default() };
        for name in names.iter().rev() {
            match read_cut(bucket, *name).await {
                Ok(cut) => {
                    base.parent = Some(*name);
                    if self.may_continue(bucket, &cut).await? {
                        base.copies = cut.partitions;
                    } else {
                        tracing::info!(
                            cut = name.number,
                            "the newest backup cut may be of another history, so everything is uploaded again"
                        );
                    }
                    break;
                }
                Err(error) if error.is_damage() => tracing::error!(%error, "a backup cut cannot be restored"),
                Err(error) => return Err(error.to_string()),
            }
        }
        if let Some(newest) = names.iter().rfind(|name| name.is_complete && Some(**name) <= base.parent) {
            let age = self.backups.now().0.saturating_sub(newest.time.0).max(0);
            let stamp = Timestamp(self.backups.clock.monotonic_stamp().0.saturating_sub(age));
            let mut progress = self.backups.progress.lock();
            (progress.cut_time, progress.cut_stamp) = (Some(newest.time), Some(stamp));
        }
        self.base = base;
        Ok(())
    }

    /// Whether the leader epochs in the cut's copies still identify their records.
    async fn may_continue(&self, bucket: &Bucket, cut: &Cut) -> Result<bool, String> {
        let saved = match read_image(bucket, cut).await {
            Err(error) if error.is_damage() => return Ok(false),
            saved => saved.map_err(|error| error.to_string())?,
        };
        let membership = &self.backups.membership;
        let is_current = membership.reach_read_index().await;
        let continues = history::continues(&membership.metadata.image(), &saved).filter(|_| is_current);
        continues.ok_or_else(|| "the controllers have no leader".to_owned())
    }

    fn drop_damaged(&mut self) {
        let found = self.backups.progress.lock().damage.take();
        let Some((cut, damage)) = found.filter(|(cut, _)| *cut > self.base.repaired_to) else { return };
        for (owner, error) in damage {
            tracing::error!(cut, %error, "a backup cut cannot be restored, so the next cut uploads the data again");
            self.backups.metrics.damaged_copies.inc();
            match owner {
                Some(id) => drop(self.base.copies.remove(&id)),
                None => self.base.image = None,
            }
        }
        self.base.repaired_to = self.base.number;
    }

    /// Returns the cut with the time just before commits were paused.
    async fn take(&mut self, id: u64, is_reloaded: bool) -> Result<(Box<semel_cut::Cut>, Timestamp), String> {
        let Backups { membership, clock, metrics, .. } = self.backups;
        let mut attempt = Attempt::new(membership.id, id, self.pacing.hold());
        let (mut step, mut time) = (Step::ReadIndex, self.backups.now());
        let taken = loop {
            let limit = attempt.timeout(clock.monotonic());
            let response = match step {
                Step::Done(taken) => break taken,
                Step::ReadIndex => within(limit, self.read_index()).await,
                Step::Coordinators(calls) => within(limit, self.holds.call(calls)).await,
                Step::NoteEnds(leaders) => {
                    within(limit, self.peers.note_ends(id, &leaders)).await.map(Response::Ends)
                }
                Step::NoteStarts(leaders) => {
                    let prepared =
                        within(limit, self.peers.prepare(id, &leaders, self.base.number, &self.base.copies))
                            .await;
                    time = self.backups.now();
                    prepared.and_then(|(starts, was_replaced)| {
                        self.base.is_current = is_reloaded || !was_replaced;
                        let starts = self.base.is_current.then_some(Response::Starts(starts));
                        starts.ok_or_else(|| "another broker has taken cuts in the meantime".to_owned())
                    })
                }
            };
            step = attempt.advance(clock.monotonic(), response);
        };
        if let Some(pause) = attempt.pause() {
            metrics.commit_pause.observe(pause.as_secs_f64());
        }
        self.rest_until = clock.monotonic() + self.pacing.after(&attempt);
        Ok((taken.map_err(|void| void.to_string())?, time))
    }

    async fn read_index(&self) -> Result<Response, String> {
        if !self.backups.membership.reach_read_index().await {
            return Err("they did not respond".to_owned());
        }
        Ok(Response::Image((*self.backups.membership.metadata.image()).clone()))
    }

    /// Whether the backup has all of the cut now. Whatever was uploaded is in the base, also after an error.
    async fn upload(
        &mut self,
        attempt: u64,
        number: u64,
        taken: &mut semel_cut::Cut,
    ) -> Result<bool, String> {
        let leaders = taken.partitions.values().map(|extent| extent.leader).collect();
        let request =
            UploadCutRequest { attempt, number, time_limit_ms: self.upload_time.as_millis() as u64 };
        let mut outcome = Ok::<_, String>(true);
        for response in self.peers.upload(leaders, request).await {
            let added = response.and_then(|response| self.base.add(response, &mut taken.image));
            outcome = outcome.and_then(|is_complete| Ok(added? && is_complete));
        }
        let copies = &mut self.base.copies;
        copies.retain(|id, _| taken.partitions.contains_key(id));
        let is_copied = |(id, extent): (_, &semel_cut::Extent)| {
            copies.get(id).is_some_and(|copy| {
                (copy.leader_epoch, copy.end) == (extent.end.leader_epoch, extent.end.high_watermark)
            })
        };
        if outcome == Ok(true) && !taken.partitions.iter().all(is_copied) {
            return Err("a leader has left out a partition".to_owned());
        }
        outcome
    }

    async fn write(&mut self, bucket: &Bucket, name: CutName, image: &ClusterImage) -> Result<(), String> {
        let cut = Cut {
            name,
            cluster_id: image.cluster_id().unwrap_or_default().to_owned(),
            image: self.write_image(bucket, name.number, image).await.map_err(|error| error.to_string())?,
            partitions: self.base.copies.clone(),
        };
        // Only the parent keeps the sweep from the objects that this cut inherits.
        self.backups.confirm(Duty::CutAndSweep).await?;
        if let Some(parent) = self.base.parent
            && let Err(error) = bucket.get_range(&parent.key(), 0..1).await
        {
            self.base.is_current = !read_cut(bucket, parent).await.is_err_and(|error| error.is_damage());
            return Err(error.to_string());
        }
        // A write that fails may be stored all the same.
        self.base.number = name.number;
        let size = write_cut(bucket, &cut).await.map_err(|error| {
            self.base.is_current = !error.is_damage();
            error.to_string()
        })?;
        self.backups.metrics.uploaded_bytes.inc_by(size);
        self.base.parent = Some(name);
        Ok(())
    }

    async fn write_image(
        &mut self,
        bucket: &Bucket,
        number: u64,
        image: &ClusterImage,
    ) -> Result<Vec<Extent>, semel_backup::Error> {
        let bytes = encode_image(image);
        if let Some((_, extents)) = self.base.image.as_ref().filter(|(last, _)| *last == bytes) {
            return Ok(extents.clone());
        }
        let mut extents = Vec::new();
        for start in (0..bytes.len()).step_by(OBJECT_BYTES) {
            let end = bytes.len().min(start + OBJECT_BYTES);
            let (object, extent) = DataObject::single(
                new_object(number),
                vec![bytes.slice(start..end)],
                start as i64..end as i64,
            );
            self.backups.metrics.uploaded_bytes.inc_by(object.write(bucket).await?);
            extents.push(extent);
        }
        self.base.image = Some((bytes, extents.clone()));
        Ok(extents)
    }
}

impl Base {
    /// Takes in a leader's upload, and tells whether that is complete.
    fn add(&mut self, response: UploadCutResponse, image: &mut ClusterImage) -> Result<bool, String> {
        self.copies.extend(decode_copies(&response.copies).ok_or("a leader's response is malformed")?);
        // The copies begin where these end. Later pointers may lack records that the cut's consumers have yet to read.
        for pointer in decode_batch(response.tier_pointers).map_err(|error| one_line(&error))? {
            image.apply(image.index(), &pointer);
        }
        response.error.map_or(Ok(!response.is_out_of_time), Err)
    }
}

async fn within<T>(limit: Duration, step: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    tokio::time::timeout(limit, step)
        .await
        .map_err(|_| format!("no response within {} ms", limit.as_millis()))?
}

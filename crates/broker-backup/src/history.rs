//! The newest cut, held against the cluster's metadata, which may be from a backup.

use std::time::Duration;

use semel_backup::{
    Cut, CutName,
    history::{continues, lost_settings},
    list_all_cuts, read_cut, read_image,
};
use semel_broker_bucket::Bucket;
use semel_model::MetadataIndex;

use crate::Backups;

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

impl Backups {
    /// The newest intact cut among `names`, without its copies if this cluster may have other records at their offsets. Sets the
    /// backup's settings again that the metadata has lost since.
    pub(crate) async fn resume(&self, bucket: &Bucket, names: &[CutName]) -> Result<Option<Cut>, String> {
        let Some(mut cut) = newest(bucket, names).await.map_err(|error| error.to_string())? else {
            return Ok(None);
        };
        let saved = match read_image(bucket, &cut).await {
            Ok(saved) => saved,
            Err(error) if error.is_damage() => {
                tracing::error!(%error, "a backup cut cannot be restored, so the next cut uploads everything");
                cut.partitions.clear();
                return Ok(Some(cut));
            }
            Err(error) => return Err(error.to_string()),
        };
        let (is_current, current) =
            (self.membership.reach_read_index().await, self.membership.metadata.image());
        if !continues(&current, &saved).filter(|_| is_current).ok_or("the controllers have no leader")? {
            for (name, value) in lost_settings(&current, &saved) {
                let set = self.membership.set_cluster_config(name, value.to_string(), CONTROLLER_TIMEOUT);
                set.await.map_err(|error| format!("cannot set {name} again: {error}"))?;
                tracing::warn!(setting = name, value, "the metadata has lost a setting, which is set again");
            }
            tracing::info!(
                cut = cut.name.number,
                "the metadata is older than the newest backup cut, which is not continued"
            );
            cut.partitions.clear();
        }
        Ok(Some(cut))
    }

    /// [Resumes](Self::resume) once after each start or recovery, before a cut is deleted or a new one hides the lost settings. Returns
    /// the metadata's incarnation.
    pub(crate) async fn recover_settings(&self, bucket: &Bucket) -> Result<MetadataIndex, String> {
        let incarnation = self.membership.metadata.image().incarnation();
        if *self.recovered.lock() != Some(incarnation) {
            self.resume(bucket, &list_all_cuts(bucket).await.map_err(|error| error.to_string())?).await?;
            *self.recovered.lock() = Some(incarnation);
        }
        Ok(incarnation)
    }
}

async fn newest(bucket: &Bucket, names: &[CutName]) -> Result<Option<Cut>, semel_backup::Error> {
    for name in names.iter().rev() {
        match read_cut(bucket, *name).await {
            Err(error) if error.is_damage() => tracing::error!(%error, "a backup cut cannot be restored"),
            read => return read.map(Some),
        }
    }
    Ok(None)
}

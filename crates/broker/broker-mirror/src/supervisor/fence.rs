//! Shuts producers out of the source's topics at a cutover, and lets them in again; see [`semel_mirror::catalog::fence`].
//!
//! An ACL is in [`Mirror::fence`] before it is created and until it is deleted, so that any supervisor can finish another's change.

use std::{collections::BTreeSet, time::Duration};

use semel_metadata::{
    acl::Acl,
    mirror::{Mirror, MirrorChange, Phase},
    version::SAFE_DEFAULTS,
};
use semel_mirror::catalog::fence;

use super::state::Supervisor;
use crate::catalog::{
    self,
    source_acls::{self, ChangeError},
};

/// How long the source's brokers may take to apply a change of its ACLs.
const SPREADING_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(20);

impl Supervisor {
    /// As far as the mirror's user may. Returns the topics that nobody may write to, or would after a dry run.
    pub(super) async fn raise_fence(&self, is_dry_run: bool) -> Result<Vec<String>, String> {
        let image = self.node.image();
        let mirror = image.mirror(&self.name).ok_or("the mirror was deleted")?;
        if mirror.spec.skip_acls {
            return Ok(Vec::new());
        }
        let (mut source, topics) =
            (source_acls::read(&self.source).await?, catalog::mirrored_names(&image, &self.name));
        let added = fence::against_everyone(&source, &topics);
        // A controller of the previous release cannot store them.
        let may_add = !added.is_empty()
            && image.metadata_version() >= SAFE_DEFAULTS
            && source_acls::rights(&self.source, &[]).await?.may_alter;
        if may_add && is_dry_run {
            source.extend(added);
        } else if may_add {
            match self.replace_fence(mirror, [&mirror.fence[..], &added].concat()).await {
                Ok(()) => source.extend(added),
                Err(ChangeError::Failed(why)) => return Err(why),
                // For a quota or a policy. Those that it has accepted stay in the mirror's fence.
                Err(ChangeError::Refused(why)) => {
                    tracing::warn!(
                        mirror = &*self.name,
                        error = why,
                        "cannot shut the source's producers out"
                    );
                }
            }
        }
        Ok(fence::denied(&source, &topics).into_iter().map(str::to_owned).collect())
    }

    /// Lifts as much of the fence as the mirror's phase needs.
    pub(super) async fn settle_fence(&self) -> Result<(), String> {
        let image = self.node.image();
        let Some(mirror) = image.mirror(&self.name).filter(|mirror| !mirror.fence.is_empty()) else {
            return Ok(());
        };
        let wanted = match mirror.phase {
            Phase::Promoting | Phase::Forcing | Phase::Promoted | Phase::RollingBack => return Ok(()),
            Phase::Copying | Phase::RolledBack => Vec::new(),
            Phase::CopyingBack if mirror.spec.paused => return Ok(()),
            Phase::CopyingBack => {
                let topics = BTreeSet::from_iter(mirror.fence.iter().map(|acl| acl.pattern.name.to_string()));
                let blocked = source_acls::rights(&self.source, &Vec::from_iter(topics)).await?.unwritable;
                if blocked.is_empty() {
                    return Ok(());
                }
                let own = self.source.principal().await.map_err(|error| error.to_string())?;
                let (source, blocked) =
                    (source_acls::read(&self.source).await?, blocked.iter().map(String::as_str).collect());
                fence::sparing(own.as_deref(), &mirror.fence, &source, &blocked)
            }
        };
        self.replace_fence(mirror, wanted)
            .await
            .map_err(|(ChangeError::Refused(why) | ChangeError::Failed(why))| why)
    }

    /// Returns once every broker of the source has `wanted` in place of the mirror's fence.
    async fn replace_fence(&self, mirror: &Mirror, wanted: Vec<Acl>) -> Result<(), ChangeError> {
        let (before, after) = (BTreeSet::from_iter(&mirror.fence), BTreeSet::from_iter(&wanted));
        let store = |acls: &BTreeSet<&Acl>| {
            let change = MirrorChange::Fence(acls.iter().copied().cloned().collect());
            self.node.change(&self.name, mirror.revision, change)
        };
        store(&(&before | &after)).await?;
        let source = source_acls::read(&self.source).await?;
        let (source, lifted) = (BTreeSet::from_iter(&source), &before - &after);
        // The new ones first, so that no producer slips through.
        source_acls::create(&self.source, &(&after - &source)).await?;
        match source_acls::delete(&self.source, &lifted).await {
            // An operator has done it.
            Err(ChangeError::Refused(_)) if lifted.is_disjoint(&source) => {}
            deleted => deleted?,
        }
        let deadline = self.node.clock.monotonic() + SPREADING_MAX;
        while !source_acls::are_everywhere(&self.source, &after, &lifted).await? {
            if self.node.clock.monotonic() >= deadline {
                let why = "not every broker of the source has applied the ACLs that shut producers out";
                return Err(ChangeError::Failed(why.to_owned()));
            }
            tokio::time::sleep(POLL).await;
        }
        store(&after).await?;
        Ok(())
    }
}

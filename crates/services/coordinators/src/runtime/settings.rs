//! A coordinator's settings: those of its own file, and those that reach it from other nodes' files.

use std::time::Duration;

use semel_metadata::{
    ClusterImage, CoordinatorKind,
    config::{Derived, Effective, FileOwner, StaticConfigs, broker, resolve::given, review},
};

use crate::runtime::{config::Config, error::StartError};

impl Config {
    /// Keeps those of [`settings`](Self::settings) that act, and logs the others. Returns the configuration of the role's core.
    ///
    /// Errors: [`StartError::Setting`].
    pub fn derive<C>(
        &mut self,
        kind: CoordinatorKind,
        derive: fn(&Effective) -> Result<C, String>,
    ) -> Result<Derived<C>, StartError> {
        let node = FileOwner::Coordinator(kind);
        let reviewed =
            review(node.role(), &self.settings).map_err(|error| StartError::Setting(error.to_string()))?;
        reviewed.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        self.settings = reviewed.settings;
        Ok(Derived::new(node, self.settings.clone(), derive))
    }
}

/// `group.coordinator.append.linger.ms`, if it is given and concerns this kind.
pub(crate) fn linger(kind: CoordinatorKind, own: &StaticConfigs, image: &ClusterImage) -> Option<Duration> {
    let key = (kind == CoordinatorKind::Group).then_some(broker::GROUP_COORDINATOR_APPEND_LINGER_MS)?;
    let millis = given(image, FileOwner::Coordinator(kind), Some(own), key)?;
    Some(Duration::from_millis(millis.try_into().unwrap_or(0)))
}

/// Logs when the settings of all files together are such that a coordinator cannot act on them.
pub async fn report_conflicts<C>(
    derived: Derived<C>,
    mut images: tokio::sync::watch::Receiver<ClusterImage>,
) {
    let (mut seen, mut conflict) = (ClusterImage::new(), None);
    while images.changed().await.is_ok() {
        let image = images.borrow_and_update().clone();
        if image.files().eq(seen.files()) {
            continue;
        }
        let now = derived.of(&image).err();
        if let Some(why) = now.as_ref().filter(|_| now != conflict) {
            tracing::error!(
                why,
                "the settings in the nodes' files disagree; conflicting values from other nodes are ignored"
            );
        }
        (seen, conflict) = (image, now);
    }
}

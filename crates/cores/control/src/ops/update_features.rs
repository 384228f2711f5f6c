//! Which versions of its features the cluster uses (KIP-584).

use std::collections::BTreeSet;

use semel_metadata::{
    ClusterImage, Record,
    feature::{ELIGIBLE_LEADER_REPLICAS, KRAFT_LEVEL, KRAFT_VERSION, METADATA_VERSION, feature},
    min_isr::MinIsr,
};
use semel_model::MetadataIndex;
use semel_rsm::{Ctx, Outcome};

use crate::{
    election::reelect_all,
    error::Error,
    machine::{Changes, Control, Reply},
    ops::{all_repeated, versions::check_level},
};

/// Features to change: all of them, or none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateFeatures {
    /// No feature twice.
    pub features: Vec<FeatureUpdate>,
    /// Only check.
    pub validate_only: bool,
}

/// A feature and its new level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// Kafka's name.
    pub name: String,
    /// 0: not used any more.
    pub level: i32,
    /// Whether the level may fall.
    pub allow_downgrade: bool,
}

/// What became of each feature, in the order asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdatedFeatures {
    /// By name.
    pub results: Vec<(String, Result<(), Error>)>,
    /// A node that has applied this has the changes.
    pub index: MetadataIndex,
}

impl Control {
    pub(crate) fn update_features(&self, ctx: &Ctx, request: &UpdateFeatures) -> Outcome<Self> {
        let mut changes = Changes::on(self, ctx);
        let twice = all_repeated(request.features.iter().map(|update| update.name.as_str()));
        let checked: Vec<Result<i16, Error>> =
            request.features.iter().map(|update| self.check_update(update, &twice)).collect();
        let is_refused = checked.iter().any(Result::is_err);
        let mut results = Vec::with_capacity(checked.len());
        for (update, level) in request.features.iter().zip(checked) {
            let result = match level {
                Err(error) => Err(error),
                Ok(_) if is_refused => Err(Error::FeatureUpdateFailed(
                    "another feature of the request was refused: none was changed".to_owned(),
                )),
                Ok(_) if update.name == KRAFT_VERSION => Ok(()),
                Ok(level) => {
                    if level != self.image.feature(&update.name) {
                        changes.push(Record::FeatureLevel { name: update.name.as_str().into(), level });
                    }
                    Ok(())
                }
            };
            results.push((update.name.clone(), result));
        }
        let rules = |image: &ClusterImage| (image.feature(ELIGIBLE_LEADER_REPLICAS), MinIsr::unset(image));
        if rules(changes.image()) != rules(&self.image) {
            reelect_all(&mut changes);
        }
        let index = if request.validate_only { self.image.index() } else { changes.index() };
        let reply = Reply::UpdatedFeatures(UpdatedFeatures { results, index });
        changes.finish(request.validate_only, reply)
    }

    /// Errors: [`Error::InvalidUpdateVersion`], Kafka's for all that is wrong with one feature;
    /// [`Error::InvalidRequest`] if it is given twice.
    fn check_update(&self, update: &FeatureUpdate, twice: &BTreeSet<&str>) -> Result<i16, Error> {
        let name = &update.name;
        if twice.contains(name.as_str()) {
            return Err(Error::InvalidRequest(format!("feature {name} is in the request twice")));
        }
        let refuse = |why: String| Err(Error::InvalidUpdateVersion(why));
        if name == KRAFT_VERSION {
            // `kafka-features upgrade --release-version` always names it.
            if update.level == i32::from(KRAFT_LEVEL) {
                return Ok(KRAFT_LEVEL);
            }
            return refuse(format!(
                "feature {name} is always at level {KRAFT_LEVEL}: controllers can be added and removed in every cluster"
            ));
        }
        let Some(known) = feature(name) else { return refuse(format!("there is no feature {name}")) };
        let level = i16::try_from(update.level).ok().filter(|level| known.levels.contains(level));
        let Some(level) = level else {
            let hint = if name == METADATA_VERSION && update.level > i32::from(*known.levels.end()) {
                ": the levels are Semel's own, and `semel cluster upgrade` selects the newest"
            } else {
                ""
            };
            return refuse(format!(
                "feature {name} has levels {} to {}, not {}{hint}",
                known.levels.start(),
                known.levels.end(),
                update.level
            ));
        };
        if name == METADATA_VERSION {
            check_level(&self.image, level)?;
        }
        let now = self.image.feature(name);
        if level < now && !update.allow_downgrade {
            return refuse(format!(
                "feature {name} is at level {now}: a downgrade to {level} must be requested explicitly"
            ));
        }
        Ok(level)
    }
}

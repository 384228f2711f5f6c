//! The configuration and the mode, of a subject or of the whole registry.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum CompatibilityLevel {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum Mode {
    #[default]
    Readwrite,
    Readonly,
    ReadonlyOverride,
    Import,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Config {
    #[serde(rename = "compatibilityLevel", skip_serializing_if = "Option::is_none")]
    pub level: Option<CompatibilityLevel>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
    /// The name of a metadata property. Only versions with the same value of it must be compatible.
    #[serde(rename = "compatibilityGroup", skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Fields from another registry's record, kept so that an export can report them.
    #[serde(flatten)]
    pub unsupported: Map<String, Value>,
}

impl CompatibilityLevel {
    pub(crate) const fn is_backward(self) -> bool {
        matches!(self, Self::Backward | Self::BackwardTransitive | Self::Full | Self::FullTransitive)
    }

    pub(crate) const fn is_forward(self) -> bool {
        matches!(self, Self::Forward | Self::ForwardTransitive | Self::Full | Self::FullTransitive)
    }

    pub(crate) const fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

impl Config {
    /// The body of `PUT /config`, which has another name for the level.
    pub(crate) fn to_update(&self) -> Value {
        let mut fields = self.unsupported.clone();
        fields.extend(self.level.map(|level| ("compatibility".into(), name_of(level).into())));
        fields.extend(self.normalize.map(|normalize| ("normalize".into(), normalize.into())));
        fields.extend(self.group.clone().map(|group| ("compatibilityGroup".into(), group.into())));
        fields.into()
    }
}

/// The name of a level or a mode in the REST interface.
pub(crate) fn name_of(variant: impl Serialize) -> String {
    crate::subjects::to_json(&variant).replace('"', "")
}

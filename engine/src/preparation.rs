//! The preparation of an attempt before its first step, such as pulling images. It is part of the
//! events `task-end` and `task-retry`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The maximum number of image pulls that an event lists.
const MAX_PULLS: usize = 50;
/// The longest duration that the engine accepts from an agent, in milliseconds: 30 days.
pub(crate) const MAX_DURATION_MS: i64 = 30 * 86_400_000;

/// A summary of the setup work that an agent did before an attempt's first step. It is only
/// reported if the setup took at least a second or pulled images.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Preparation {
    /// The duration of the preparation, in milliseconds.
    pub duration_ms: i64,
    /// The images that were pulled during the preparation.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pulls: Vec<Pull>,
}

/// An image pull, done because the image was missing on the agent or had to be checked for updates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Pull {
    /// The name of the pulled image, as it was sent to the Docker daemon.
    pub image: String,
    /// How long after the start of the attempt the pull began, in milliseconds.
    pub after_ms: i64,
    /// The duration of the pull, in milliseconds.
    pub duration_ms: i64,
    /// Whether the pull failed or was interrupted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub failed: bool,
}

impl Preparation {
    /// Clamps the number of pulls and all durations to plausible ranges, since agents may report
    /// bad values.
    pub(crate) fn limit_values(&mut self) {
        self.pulls.truncate(MAX_PULLS);
        let pulls = self.pulls.iter_mut();
        let times = pulls.flat_map(|pull| [&mut pull.after_ms, &mut pull.duration_ms]);
        for time in times.chain([&mut self.duration_ms]) {
            *time = (*time).clamp(0, MAX_DURATION_MS);
        }
    }
}

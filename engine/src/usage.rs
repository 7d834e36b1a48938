//! The resource usage of steps and tasks. It is the value of the key `usage` in events (see
//! docs/reference/events.md).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The CPU time, memory and I/O that a step or task has used. Unknown values are `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ResourceUsage {
    /// The CPU time in microseconds. In JSON, it is `cpuSeconds`.
    #[schemars(with = "Option<f64>", description = "The CPU time, in seconds.")]
    #[serde(rename = "cpuSeconds", with = "seconds", skip_serializing_if = "Option::is_none")]
    pub cpu_micros: Option<u64>,
    /// The highest memory usage, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_peak_bytes: Option<u64>,
    /// The number of bytes that were read from disks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub io_read_bytes: Option<u64>,
    /// The number of bytes that were written to disks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub io_write_bytes: Option<u64>,
}

impl ResourceUsage {
    /// Combines the resource usage of two consecutive steps. CPU time and I/O are summed, and peak
    /// memory is the maximum of the two.
    #[must_use]
    pub fn and(self, next: ResourceUsage) -> ResourceUsage {
        self.combine(next, u64::max)
    }

    /// Adds the resource usage of two containers that run at the same time, including their peak
    /// memory.
    #[must_use]
    pub fn plus(self, other: ResourceUsage) -> ResourceUsage {
        self.combine(other, u64::saturating_add)
    }

    fn combine(self, next: ResourceUsage, memory: fn(u64, u64) -> u64) -> ResourceUsage {
        fn both(a: Option<u64>, b: Option<u64>, how: fn(u64, u64) -> u64) -> Option<u64> {
            match (a, b) {
                (Some(a), Some(b)) => Some(how(a, b)),
                (a, b) => a.or(b),
            }
        }
        ResourceUsage {
            cpu_micros: both(self.cpu_micros, next.cpu_micros, u64::saturating_add),
            memory_peak_bytes: both(self.memory_peak_bytes, next.memory_peak_bytes, memory),
            io_read_bytes: both(self.io_read_bytes, next.io_read_bytes, u64::saturating_add),
            io_write_bytes: both(self.io_write_bytes, next.io_write_bytes, u64::saturating_add),
        }
    }

    /// Returns `Some(self)` if at least one measurement is known, and `None` otherwise.
    pub fn known(self) -> Option<ResourceUsage> {
        (self != ResourceUsage::default()).then_some(self)
    }

    /// Combines the usage of any number of consecutive steps.
    pub fn all(parts: impl IntoIterator<Item = ResourceUsage>) -> ResourceUsage {
        parts.into_iter().fold(ResourceUsage::default(), ResourceUsage::and)
    }

    /// Discards implausibly high measurements, which come from a faulty clock or counter.
    pub(crate) fn remove_impossible_values(&mut self) {
        const MAX_PLAUSIBLE_VALUE: u64 = 1 << 50;
        for value in [
            &mut self.cpu_micros,
            &mut self.memory_peak_bytes,
            &mut self.io_read_bytes,
            &mut self.io_write_bytes,
        ] {
            *value = value.filter(|&value| value <= MAX_PLAUSIBLE_VALUE);
        }
    }
}

/// Stores a number of microseconds as seconds in JSON.
mod seconds {
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(micros: &Option<u64>, to: S) -> Result<S::Ok, S::Error> {
        match micros {
            Some(micros) => to.serialize_f64(*micros as f64 / 1e6),
            None => to.serialize_none(),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
        let seconds = Option::<f64>::deserialize(from)?;
        Ok(seconds.map(|seconds| (seconds * 1e6).round() as u64))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn usages() -> impl Strategy<Value = ResourceUsage> {
        let value = || proptest::option::of(0..1u64 << 50);
        (value(), value(), value(), value()).prop_map(|(cpu, memory, read, write)| ResourceUsage {
            cpu_micros: cpu,
            memory_peak_bytes: memory,
            io_read_bytes: read,
            io_write_bytes: write,
        })
    }

    proptest! {
        #[test]
        fn json_preserves_all_values(usage in usages()) {
            let text = serde_json::to_string(&usage).unwrap();
            prop_assert_eq!(serde_json::from_str::<ResourceUsage>(&text).unwrap(), usage);
        }

        #[test]
        fn the_order_of_steps_does_not_matter(a in usages(), b in usages(), c in usages()) {
            prop_assert_eq!(a.and(b).and(c), c.and(a.and(b)));
            prop_assert_eq!(ResourceUsage::all([a]), a);
        }
    }

    #[test]
    fn usage_has_the_json_format_of_events() {
        let usage = ResourceUsage {
            cpu_micros: Some(1_500_000),
            memory_peak_bytes: Some(4096),
            ..ResourceUsage::default()
        };
        let text = serde_json::to_string(&usage).unwrap();
        assert_eq!(text, r#"{"cpuSeconds":1.5,"memoryPeakBytes":4096}"#);
        assert_eq!(ResourceUsage::default().known(), None);
    }
}

//! Computes the resources that a Pod requests.

use super::{Pod, quantity};
use crate::k8s::ResourceRequirements;

/// The CPU and memory that all containers of a Pod request together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// The requested CPU time in thousandths of a core.
    pub cpu_millis: u64,
    /// The requested memory in bytes.
    pub memory_bytes: u64,
}

impl Pod {
    /// Returns the CPU and memory that all steps and sidecars request together, as in Kubernetes.
    /// If a container requests nothing, its limit is used. Invalid quantities count as 0.
    pub fn requests(&self) -> Requests {
        let steps = self.steps.iter().map(|step| &step.compute_resources);
        let sidecars = self.sidecars.iter().map(|sidecar| &sidecar.compute_resources);
        let mut all = Requests::default();
        for resources in steps.chain(sidecars) {
            let cpu = requested(resources, "cpu", 1_000_000);
            let memory = requested(resources, "memory", 1_000_000_000);
            all.cpu_millis = all.cpu_millis.saturating_add(cpu);
            all.memory_bytes = all.memory_bytes.saturating_add(memory);
        }
        all
    }
}

/// Returns a container's request for the resource `name` as a multiple of `unit`, rounded up.
/// `unit` is given in billionths, so one millicore is 1,000,000.
fn requested(resources: &ResourceRequirements, name: &str, unit: i128) -> u64 {
    let quantity = resources.requests.get(name).or_else(|| resources.limits.get(name));
    let value = quantity.and_then(quantity::parse).unwrap_or(0).max(0);
    u64::try_from((value + unit - 1) / unit).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn requests_of_all_containers_are_added() {
        let pod: Pod = serde_json::from_value(json!({
            "steps": [
                {"name": "a", "computeResources": {"requests": {"cpu": "500m", "memory": "1Gi"}}},
                {"name": "b", "computeResources": {
                    "requests": {"cpu": "1"}, "limits": {"cpu": "2", "memory": "512Mi"},
                }},
                {"name": "c"},
            ],
            "sidecars": [{"name": "s", "computeResources": {"limits": {"cpu": "0.1"}}}],
        }))
        .unwrap();
        let expected = Requests { cpu_millis: 1600, memory_bytes: 3 << 29 };
        assert_eq!(pod.requests(), expected);
        assert_eq!(Pod::default().requests(), Requests::default());
    }

    #[test]
    fn the_largest_request_does_not_overflow() {
        let resources = json!({"requests": {"memory": format!("{}n", i128::MAX)}});
        let steps = json!([{"name": "a", "computeResources": resources}]);
        let pod: Pod = serde_json::from_value(json!({"steps": steps})).unwrap();
        assert_eq!(pod.requests().memory_bytes, u64::MAX);
    }
}

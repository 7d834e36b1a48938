//! Finds out whether an image of Docker or Podman came from the registry in its name.
//!
//! Docker's classic store gives an image a digest only when it is pulled or pushed. The containerd
//! store and Podman also give one to images that were built or loaded.

use serde_json::Value;

use crate::name::ImageName;
use crate::short_name;

/// The error for an image of [unknown origin](Origin::Unknown) whose digest its registry does not
/// confirm. Registries delete the digests of replaced images, so an agent cannot use it as `latest`.
pub const UNKNOWN_ORIGIN: &str = "the container engine has not recorded whether this image was \
    pulled, and the registry does not have its digest, so it may be outdated; if you have built or \
    loaded it, set `imagePullPolicy: IfNotPresent`, and otherwise pull it again";

/// The source of an image in a container engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// The image was built, loaded or named on this machine.
    #[default]
    Machine,
    /// The image came from its registry. The text has the form `REPOSITORY@DIGEST`.
    Registry(String),
    /// The image came from its registry if the registry has this `REPOSITORY@DIGEST`.
    Unknown(String),
}

impl Origin {
    /// Returns the origin of the image `reference`. `inspection` is its description in the format
    /// of `docker image inspect`.
    pub fn of(reference: &str, inspection: &Value, is_podman: bool) -> Origin {
        let Ok(name) = ImageName::parse(reference) else { return Origin::Machine };
        let has_same_repository = |other: &&str| {
            ImageName::parse(other).is_ok_and(|other| other.repository() == name.repository())
        };
        let list = |key: &str| inspection[key].as_array().into_iter().flatten();
        let mut digests = list("RepoDigests").filter_map(Value::as_str);
        let Some(pinned) = digests.find(has_same_repository).map(str::to_owned) else {
            return Origin::Machine;
        };
        if is_podman {
            // Podman adds this host to the short name of an image that it builds or loads.
            let own = format!("localhost/{}", short_name(&name.full()));
            let is_own = list("RepoTags").any(|tag| *tag == *own);
            return if is_own { Origin::Machine } else { Origin::Unknown(pinned) };
        }
        // Only the containerd store uses the digest of the manifest as the ID.
        if inspection["Id"].as_str().is_none_or(|id| !pinned.ends_with(id)) {
            return Origin::Registry(pinned);
        }
        // Archives and BuildKit annotate the descriptor, but a pull does not.
        if inspection["Descriptor"]["annotations"].as_object().is_some_and(|all| !all.is_empty()) {
            return Origin::Machine;
        }
        let pulls = inspection["Identity"]["Pull"].as_array().into_iter().flatten();
        match pulls.filter_map(|pull| pull["Repository"].as_str()).find(has_same_repository) {
            Some(_) => Origin::Registry(pinned),
            None => Origin::Unknown(pinned),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_in_the_classic_store_a_digest_proves_a_pull() {
        let [config, manifest] = ["0", "1"].map(|digit| format!("sha256:{}", digit.repeat(64)));
        let pinned = format!("app@{manifest}");
        let (pulled, unknown) = (Origin::Registry(pinned.clone()), Origin::Unknown(pinned.clone()));
        let loaded = json!({"annotations": {"io.containerd.image.name": "app:latest"}});
        let identity = json!({"Pull": [{"Repository": "docker.io/library/app"}]});
        for (mut inspection, is_podman, expected) in [
            (json!({"Id": config}), false, &pulled),
            (json!({"Id": manifest}), false, &unknown),
            (json!({"Id": manifest, "Identity": identity}), false, &pulled),
            (json!({"Id": manifest, "Descriptor": loaded}), false, &Origin::Machine),
            (json!({"Id": config}), true, &unknown),
            (json!({"Id": config, "RepoTags": ["localhost/app:latest"]}), true, &Origin::Machine),
        ] {
            assert_eq!(Origin::of("app", &inspection, is_podman), Origin::Machine);
            inspection["RepoDigests"] = json!([pinned]);
            assert_eq!(Origin::of("app", &inspection, is_podman), *expected, "{inspection}");
            assert_eq!(Origin::of("other", &inspection, is_podman), Origin::Machine);
        }
    }
}

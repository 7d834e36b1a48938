//! Finds the ConfigMaps and Secrets that a Pod uses.

use std::collections::BTreeSet;

use super::Pod;
use crate::k8s::{EnvFromSource, EnvVar, Volume};

impl Pod {
    /// Returns the objects in the Pod's volumes, variables, credentials and image pull secrets.
    pub fn referenced_names(&self) -> ReferencedNames<'_> {
        let mut names = ReferencedNames::of_containers(self);
        names.secrets.extend(self.credential_secrets.iter().map(String::as_str));
        names.secrets.extend(self.image_pull_secrets.iter().map(|secret| secret.name.as_str()));
        names
    }

    /// Returns whether a step or sidecar can read a Secret. Only the agent reads image pull secrets.
    pub fn passes_secret(&self, name: &str) -> bool {
        self.names_secret(name) || self.credential_secrets.iter().any(|known| known == name)
    }

    /// Returns whether a variable or a volume has a Secret.
    pub fn names_secret(&self, name: &str) -> bool {
        ReferencedNames::of_containers(self).secrets.contains(name)
    }
}

/// The names of the ConfigMaps and Secrets that a Pod refers to.
#[derive(Default)]
pub struct ReferencedNames<'a> {
    pub config_maps: BTreeSet<&'a str>,
    pub secrets: BTreeSet<&'a str>,
}

impl<'a> ReferencedNames<'a> {
    fn of_containers(pod: &'a Pod) -> ReferencedNames<'a> {
        let mut names = ReferencedNames::default();
        for step in &pod.steps {
            names.add_environment(&step.env, &step.env_from);
        }
        for sidecar in &pod.sidecars {
            names.add_environment(&sidecar.env, &sidecar.env_from);
        }
        for volume in &pod.volumes {
            names.add_volume(volume);
        }
        names
    }

    fn add_environment(&mut self, env: &'a [EnvVar], env_from: &'a [EnvFromSource]) {
        for source in env.iter().filter_map(|variable| variable.value_from.as_ref()) {
            self.config_maps.extend(source.config_map_key_ref.iter().map(|key| key.name.as_str()));
            self.secrets.extend(source.secret_key_ref.iter().map(|key| key.name.as_str()));
        }
        for source in env_from {
            self.config_maps.extend(source.config_map_ref.iter().map(|map| map.name.as_str()));
            self.secrets.extend(source.secret_ref.iter().map(|secret| secret.name.as_str()));
        }
    }

    fn add_volume(&mut self, volume: &'a Volume) {
        self.config_maps.extend(volume.config_map.iter().map(|map| map.name.as_str()));
        self.secrets.extend(volume.secret.iter().map(|secret| secret.secret_name.as_str()));
        for source in volume.projected.iter().flat_map(|projected| &projected.sources) {
            self.config_maps.extend(source.config_map.iter().map(|map| map.name.as_str()));
            self.secrets.extend(source.secret.iter().map(|secret| secret.name.as_str()));
        }
    }
}

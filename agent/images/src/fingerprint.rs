//! Identifies an image by its content, independently of the program that stores it.
//!
//! Image IDs cannot do this: Docker's containerd store uses the digest of the manifest, and other
//! stores use that of the configuration. A manifest also changes with the compression of its layers.

use crate::digest::Digest;
use crate::store::layer_names;
use crate::{Image, ImageConfig};

/// Returns the fingerprint of an image with these digests of uncompressed layers, bottom layer
/// first. Returns `None` if there is no layer, or if a digest is invalid.
pub fn fingerprint(diff_ids: &[String], config: &ImageConfig) -> Option<String> {
    let diff_ids: Option<Vec<Digest>> = diff_ids.iter().map(|id| Digest::parse(id)).collect();
    layer_names(&diff_ids?).last().map(|top_layer| combine(top_layer, config))
}

impl Image {
    /// Returns a hash of the image's files and of its defaults for processes. Two images with the
    /// same fingerprint behave in the same way.
    pub fn fingerprint(&self) -> String {
        combine(self.layers.first().map_or("", String::as_str), &self.config)
    }
}

/// The name of the top layer depends on all lower layers.
fn combine(top_layer: &str, config: &ImageConfig) -> String {
    let ImageConfig { entrypoint, cmd, env, user, working_dir, stop_signal, volumes } = config;
    let mut volumes: Vec<&String> = volumes.iter().collect();
    volumes.sort_unstable();
    let parts = serde_json::json!([
        top_layer,
        entrypoint,
        cmd,
        env,
        user,
        working_dir,
        stop_signal,
        volumes
    ]);
    format!("content:{}", Digest::compute(parts.to_string()).hex())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn each_layer_and_each_default_changes_the_fingerprint() {
        let [a, b] = ["a", "b"].map(|layer| Digest::compute(layer).to_string());
        let (plain, text) = (ImageConfig::default, || "x".to_owned());
        let configs = [
            ImageConfig { entrypoint: vec![text()], ..plain() },
            ImageConfig { cmd: vec![text()], ..plain() },
            ImageConfig { env: vec![text()], ..plain() },
            ImageConfig { user: text(), ..plain() },
            ImageConfig { working_dir: text(), ..plain() },
            ImageConfig { stop_signal: text(), ..plain() },
            ImageConfig { volumes: vec![text()], ..plain() },
        ];
        let layers = [a.clone(), b.clone(), a];
        let by_config = configs.iter().map(|config| fingerprint(&layers, config));
        let by_layers =
            [0..1, 1..2, 0..2, 1..3, 0..3].map(|part| fingerprint(&layers[part], &plain()));
        assert_eq!(by_config.chain(by_layers).flatten().collect::<BTreeSet<_>>().len(), 12);
        assert_eq!(fingerprint(&[], &plain()), None);
        assert_eq!(fingerprint(&[b, String::new()], &plain()), None);
    }
}

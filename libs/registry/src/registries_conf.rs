//! The rules in Podman's `registries.conf`: mirrors, other locations, and insecure or blocked
//! registries. The manual page `containers-registries.conf(5)` describes the format.

use serde::Deserialize;

use crate::{DOCKER_HUB, Image};

/// The content of one or more `registries.conf` files.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RegistriesConf {
    registry: Vec<Rule>,
    /// The tables of the first version of the format.
    registries: Lists,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct Lists {
    insecure: List,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct List {
    registries: Vec<String>,
}

/// The settings for all images whose name starts with a prefix.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Rule {
    /// The start of an image name, or `*.DOMAIN`. The default is `location`.
    prefix: String,
    /// The replacement for the prefix. If it is empty, the name stays the same.
    location: String,
    insecure: bool,
    blocked: bool,
    mirror_by_digest_only: bool,
    mirror: Vec<Mirror>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Mirror {
    location: String,
    insecure: bool,
    pull_from_mirror: String,
}

impl RegistriesConf {
    /// Adds the rules of a later file. They replace the rules with the same prefix.
    pub(crate) fn merge(&mut self, later: RegistriesConf) {
        let old_format = later.registries.insecure.registries.into_iter();
        let old_format =
            old_format.map(|location| Rule { location, insecure: true, ..Rule::default() });
        for mut rule in old_format.chain(later.registry) {
            if rule.prefix.is_empty() {
                rule.prefix.clone_from(&rule.location);
            }
            self.registry.retain(|earlier| earlier.prefix != rule.prefix);
            self.registry.push(rule);
        }
    }

    pub(crate) fn mirrors(&self, image: &Image) -> Vec<Image> {
        let name = full_name(image);
        let Some((rule, rest)) = self.find_rule(&name) else { return Vec::new() };
        let has_digest = image.digest.is_some();
        let applies = |mirror: &&Mirror| match mirror.pull_from_mirror.as_str() {
            "digest-only" => has_digest,
            "tag-only" => !has_digest,
            _ => has_digest || !rule.mirror_by_digest_only,
        };
        let mirrors = rule.mirror.iter().filter(applies);
        mirrors.filter_map(|mirror| relocate(&mirror.location, rest)).collect()
    }

    pub(crate) fn location(&self, image: &Image) -> Option<Image> {
        match self.find_rule(&full_name(image)) {
            Some((rule, _)) if rule.blocked => None,
            Some((rule, rest)) => relocate(&rule.location, rest).or_else(|| Some(image.clone())),
            None => Some(image.clone()),
        }
    }

    /// Returns whether the repository `name` is in a location or a mirror that is marked as
    /// insecure.
    pub(crate) fn is_insecure(&self, name: &str) -> bool {
        let locations = self.registry.iter().flat_map(|rule| {
            let own = if rule.location.is_empty() { &rule.prefix } else { &rule.location };
            let mirrors = rule.mirror.iter().map(|mirror| (&mirror.location, mirror.insecure));
            mirrors.chain([(own, rule.insecure)])
        });
        let matching = locations.filter(|(location, _)| strip_prefix(name, location).is_some());
        let longest = matching.map(|(location, insecure)| (location.len(), insecure)).max();
        longest.is_some_and(|(_, insecure)| insecure)
    }

    /// Returns the rule with the longest matching prefix, and the part of the name after it.
    fn find_rule<'a>(&self, name: &'a str) -> Option<(&Rule, &'a str)> {
        let rules = self.registry.iter();
        let matching = rules.filter_map(|rule| Some((rule, strip_prefix(name, &rule.prefix)?)));
        matching.max_by_key(|(rule, _)| rule.prefix.len())
    }
}

/// Returns the name of an image as Podman writes it, with its tag or digest.
fn full_name(image: &Image) -> String {
    let mut image = image.clone();
    if image.registry == DOCKER_HUB {
        "docker.io".clone_into(&mut image.registry);
    }
    image.to_string()
}

/// Returns the rest of an image name if a prefix matches whole components of it.
fn strip_prefix<'a>(name: &'a str, prefix: &str) -> Option<&'a str> {
    if let Some(domain) = prefix.strip_prefix('*') {
        let (host, rest) = name.split_at(name.find('/')?);
        return host.ends_with(domain).then_some(rest);
    }
    let prefix = prefix.trim_end_matches('/');
    let rest = name.strip_prefix(prefix)?;
    // A colon starts a port after a host, and a tag after a repository.
    let ends_repository = prefix.contains('/') && (rest.is_empty() || rest.starts_with([':', '@']));
    (rest.starts_with('/') || ends_repository).then_some(rest)
}

fn relocate(location: &str, rest: &str) -> Option<Image> {
    let location = Some(location.trim_end_matches('/')).filter(|text| !text.is_empty())?;
    Image::parse_name(&format!("{location}{rest}")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        unqualified-search-registries = ["docker.io"]
        [[registry]]
        location = "docker.io"
        blocked = true
        mirror = [
          { location = "cache.corp/hub", insecure = true },
          { location = "pinned.corp", pull-from-mirror = "digest-only" },
        ]
        [[registry]]
        prefix = "docker.io/team/app"
        location = "registry.corp/app"
        [[registry]]
        prefix = "*.example.com"
        mirror = [{ location = "cache.corp/example" }]
    "#;

    #[test]
    fn the_longest_prefix_selects_the_mirrors_and_the_location() {
        let mut conf = RegistriesConf::default();
        conf.merge(toml::from_str(FILE).unwrap());
        let sources = |name: &str| {
            let image = Image::parse_name(name).unwrap();
            let all = conf.mirrors(&image).into_iter().chain(conf.location(&image));
            all.map(|image| image.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(sources("alpine:3"), ["cache.corp/hub/library/alpine:3"]);
        assert_eq!(sources(&format!("alpine@sha256:{}", "0".repeat(64))).len(), 2);
        assert_eq!(sources("team/app:1"), ["registry.corp/app:1"]);
        assert_eq!(sources("team/apple:1"), ["cache.corp/hub/team/apple:1"]);
        assert_eq!(sources("eu.example.com/a:1"), ["cache.corp/example/a:1", "eu.example.com/a:1"]);
        assert_eq!(sources("docker.io:5000/a:1"), ["docker.io:5000/a:1"]);
        assert!(conf.is_insecure("cache.corp/hub/a") && !conf.is_insecure("cache.corp/example/a"));
    }
}

//! Finds the latest release in a list of Git tags.

use semver::Version;

/// Returns the tag with the highest version. Ignores pre-releases, and tags that are not versions.
pub fn find_latest<'a>(tags: &[&'a str]) -> Option<&'a str> {
    let versions = tags.iter().filter_map(|tag| {
        let version = Version::parse(tag.strip_prefix('v')?).ok()?;
        version.pre.is_empty().then_some((version, *tag))
    });
    versions.max().map(|(_, tag)| tag)
}

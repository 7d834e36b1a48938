//! Tests of the search for the latest release.

use releases::find_latest;

#[test]
fn versions_are_compared_as_numbers() {
    assert_eq!(find_latest(&["v1.9.0", "v1.10.0", "v1.2.3"]), Some("v1.10.0"));
}

#[test]
fn pre_releases_and_other_tags_are_ignored() {
    assert_eq!(find_latest(&["v2.0.0-rc.1", "nightly"]), None);
}

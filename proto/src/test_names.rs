//! The names of tests in the summary of a task's test reports.
//!
//! A summary names its failed tests. For the passed tests, `passed_hashes` has four characters each,
//! which distinguish a test that passes again from one that no longer runs. The hashes are stored,
//! so they must not change.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::control::v1::TaskTests;

/// The maximum number of hashes in a summary.
pub const MAX_HASHES: usize = 1_000;
/// The number of characters in a hash.
pub const HASH_LENGTH: usize = 4;

/// The name of the failure that stands for planned tests which did not run.
pub const UNFINISHED_PLAN: &str = "the plan";
/// The name of the failure that stands for the unknown results in an incomplete report.
pub const INCOMPLETE_REPORT: &str = "the test report";
/// The start of the name of a failure that belongs to a whole suite.
pub const FAILED_SUITE: &str = "the test suite";

/// Returns whether a failure has a name that no passed test can have.
pub fn is_placeholder(name: &str) -> bool {
    name == UNFINISHED_PLAN || name == INCOMPLETE_REPORT || name.starts_with(FAILED_SUITE)
}

/// Returns the FNV-1a hash of a name, folded to 24 bits.
pub fn hash(name: &str) -> String {
    let add = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let [highest, high, low, lowest] = name.bytes().fold(0x811c_9dc5, add).to_be_bytes();
    URL_SAFE_NO_PAD.encode([high, low, lowest ^ highest])
}

/// Returns whether a test has passed, or `None` if the summary has too few hashes to decide this.
pub fn has_passed(tests: &TaskTests, name: &str) -> Option<bool> {
    let mut hashes = tests.passed_hashes().as_bytes().chunks(HASH_LENGTH);
    let is_complete =
        tests.passed == 0 || (hashes.len() >= tests.passed as usize && !is_placeholder(name));
    let wanted = hash(name);
    let is_listed = hashes.any(|listed| listed == wanted.as_bytes());
    (is_listed || is_complete).then_some(is_listed)
}

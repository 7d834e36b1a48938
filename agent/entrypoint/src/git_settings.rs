//! The settings with which Git's index stays valid in a copy of a repository, in which the files have
//! other inodes and owners.

use std::ffi::{OsStr, OsString};

/// Unlike `GIT_CONFIG_COUNT`, which steps often set themselves, this works with all versions of Git.
pub const VARIABLE: &str = "GIT_CONFIG_PARAMETERS";
/// The value of [`VARIABLE`] unless a Task sets it.
pub const DEFAULTS: &str = "'core.checkStat=minimal' 'core.trustctime=false'";

/// Returns the value of a variable that the agent sets, and that the image may have too. An image's
/// settings for Git follow the [`DEFAULTS`], and therefore have priority.
pub fn merge_variable(name: &str, value: &str, of_image: Option<&OsStr>) -> OsString {
    let mut merged = OsString::from(value);
    if (name, value) == (VARIABLE, DEFAULTS)
        && let Some(own) = of_image.filter(|own| !own.is_empty() && **own != *DEFAULTS)
    {
        merged.push(" ");
        merged.push(own);
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_task_replaces_the_settings_of_an_image() {
        let merge = |value, of_image| merge_variable(VARIABLE, value, Some(OsStr::new(of_image)));
        assert_eq!(merge(DEFAULTS, "'a.b=c'"), OsString::from(format!("{DEFAULTS} 'a.b=c'")));
        assert_eq!(merge(DEFAULTS, ""), DEFAULTS);
        assert_eq!(merge("'d.e=f'", "'a.b=c'"), "'d.e=f'");
    }
}

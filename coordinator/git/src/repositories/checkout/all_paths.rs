//! Lists the paths of a fetched commit from its trees, without a request to the Git server.

use tenon_service::StepError;

use super::Checkout;
use crate::repositories::git_commands::run_required;

impl Checkout {
    /// Returns the paths of all files and submodules, separated by NUL characters.
    ///
    /// Without the list, more runs start. It therefore does not count towards
    /// [`Checkout::listed_bytes`], whose limit fails commits.
    pub async fn list_all_paths(&self) -> Result<String, StepError> {
        // With `-t`, the limit for the output also ends a walk through endless empty directories.
        let list = ["ls-tree", "-r", "-t", "-z", &self.commit];
        let entries = run_required(&self.git, self.dir.path(), &list).await?;
        let entries = entries.split('\0').filter_map(|entry| entry.split_once('\t'));
        let files = entries.filter(|(details, _)| !details.contains(" tree "));
        Ok(files.flat_map(|(_, path)| [path, "\0"]).collect())
    }
}

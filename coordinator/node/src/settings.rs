//! Applies the stored settings of Tekton that no run can override.

use tenon_engine::Submission;
use tenon_fault::Result;
use tenon_replica::command::{CLAIM_COPIES, REQUIRED_OBJECTS};
use tenon_service::blocking;
use tenon_service::settings::stored_settings;
use tenon_tekton::flags::{Coschedule, Nonfalsifiability, parse_bool};

use crate::Handle;

impl Handle {
    /// Sets the stored flags that apply to all runs: those that withhold credentials or restrict
    /// runs, and `coschedule`, because the runs of repositories cannot set it.
    pub(crate) async fn enforce_stored_flags(&self, submission: &mut Submission) -> Result<()> {
        let knows_coschedule = submission.generation() >= Some(CLAIM_COPIES);
        let knows_restrictions = submission.generation() >= Some(REQUIRED_OBJECTS);
        let flags = &mut submission.flags;
        let handle = self.clone();
        let settings = blocking(move || stored_settings(&handle)).await?;
        let stored = settings.get("disable-creds-init").and_then(|text| parse_bool(text.trim()));
        flags.disable_creds_init |= stored == Some(true);
        let stored = settings.get("require-git-ssh-secret-known-hosts");
        flags.require_git_ssh_secret_known_hosts |=
            stored.is_some_and(|text| parse_bool(text.trim()) == Some(true));
        let stored = settings.get("enforce-nonfalsifiability");
        flags.enforce_nonfalsifiability =
            stored.and_then(|text| Nonfalsifiability::parse(text)).unwrap_or_default();
        if !knows_restrictions {
            // Older coordinators cannot read these flags.
            flags.require_git_ssh_secret_known_hosts = false;
            flags.enforce_nonfalsifiability = Nonfalsifiability::None;
        }
        if !knows_coschedule {
            // Older coordinators cannot read this flag.
            flags.coschedule = Coschedule::default();
        } else if flags.coschedule.allows_only_one_claim() {
            let stored = settings.get("coschedule").and_then(|text| Coschedule::parse(text));
            flags.coschedule = stored.unwrap_or_default();
        }
        Ok(())
    }
}

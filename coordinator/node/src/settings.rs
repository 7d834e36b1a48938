//! Applies the stored settings of Tekton that no run can override.

use tenon_engine::Submission;
use tenon_fault::Result;
use tenon_replica::command::CLAIM_COPIES;
use tenon_service::blocking;
use tenon_service::settings::stored_settings;
use tenon_tekton::flags::{Coschedule, parse_bool};

use crate::Handle;

impl Handle {
    /// Sets the stored flags that apply to all runs: `disable-creds-init`, because it withholds
    /// credentials, and `coschedule`, because the runs of repositories cannot set it.
    pub(crate) async fn enforce_stored_flags(&self, submission: &mut Submission) -> Result<()> {
        let knows_coschedule = submission.generation() >= Some(CLAIM_COPIES);
        let flags = &mut submission.flags;
        let handle = self.clone();
        let settings = blocking(move || stored_settings(&handle)).await?;
        let stored = settings.get("disable-creds-init").and_then(|text| parse_bool(text.trim()));
        flags.disable_creds_init |= stored == Some(true);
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

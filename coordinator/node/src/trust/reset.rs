//! Creates a new admin token if all others are lost. `tenon cluster reset-admin` writes a request
//! to the data directory ([`AdminReset`]), and the running node adds the token to the cluster.

use std::time::Duration;

use tenon_fault::Result;
use tenon_trust::{AdminReset, ApiToken, Change, Grant, Role};
use tokio::time::Instant;

use super::now;
use crate::Handle;

/// The interval between checks for a request to create a new admin token.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for adding the new admin token to the cluster. After a failure, another attempt is
/// made.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

impl Handle {
    /// Processes requests for a new admin token, until the node stops.
    pub async fn process_admin_resets(self) {
        let mut reported = String::new();
        loop {
            if let Err(error) = self.answer_admin_reset().await {
                let error = error.to_string();
                if error != reported {
                    tracing::warn!("cannot create the new admin token yet: {error}");
                    reported = error;
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    async fn answer_admin_reset(&self) -> Result<()> {
        let options = self.options();
        let Some(reset) = AdminReset::read(&options.data_dir)? else { return Ok(()) };
        let record = ApiToken::new(
            format!("admin reset on {}", options.name),
            reset.hash.clone(),
            Grant::everywhere(Role::Admin),
            now().0,
            format!("{} on node {}", reset.by, options.name),
        );
        let about = format!("token {} for {} as {}", reset.id, record.name, Role::Admin);
        let change = Change::AddToken(reset.id.clone(), record);
        self.change_trust(change, Instant::now() + CHANGE_TIMEOUT).await?;
        if let Some(audit) = self.shared.audit.get() {
            audit.local_change(&reset.by, "tenon cluster reset-admin", about).await;
        }
        reset.remove(&options.data_dir)?;
        tracing::warn!(
            token = reset.id,
            by = reset.by,
            "created a new admin token, as requested by `tenon cluster reset-admin`"
        );
        Ok(())
    }
}

//! Watches the configuration file of single sign-on for changed rules. New sign-ins use them at
//! once, and the leader's next check in [`super::refresh_people`] applies them to existing sessions.

use std::sync::Arc;
use std::time::Duration;

use tenon_service::blocking;
use tenon_signin::SignIn;

use super::to_fault;

/// The interval between two reads of the configuration file.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// Applies the rules of the configuration file whenever it changes. The function never returns.
pub async fn watch_rules(sign_in: Arc<SignIn>) {
    loop {
        tokio::time::sleep(READ_INTERVAL).await;
        let sign_in = Arc::clone(&sign_in);
        match blocking(move || sign_in.reload_rules().map_err(to_fault)).await {
            Ok(false) => {}
            Ok(true) => {
                tracing::info!("reloaded the sign-in rules; other settings require a restart");
            }
            Err(error) => {
                tracing::error!(%error, "cannot reload the sign-in rules; the previous rules stay in effect");
            }
        }
    }
}

//! Remembers when, and from which address, each API token was last used on this coordinator. The
//! data is kept in memory and saved in a file. It is not replicated to other coordinators.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tenon_proto::control::v1::TokenUse;
use tenon_trust::Millis;

/// Name of the file in the data directory that contains the last use of each API token.
const FILE_NAME: &str = "token-uses.json";
/// Minimum interval, in milliseconds, between two recorded uses of the same API token. Uses in
/// between are ignored.
const MIN_UPDATE_INTERVAL_MS: Millis = 60_000;
/// Delay before recorded uses of API tokens are saved, so that several of them are saved together.
const SAVE_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of API tokens in the file. Each browser session has a token of its own, so there
/// can be many.
const MAX_TOKENS: usize = 10_000;

/// The time and the network address of the last use of each API token on this coordinator.
#[derive(Clone, Debug)]
pub struct TokenUses {
    path: Arc<Path>,
    state: Arc<Mutex<UsesState>>,
}

#[derive(Debug, Default)]
struct UsesState {
    uses: BTreeMap<String, LastUse>,
    /// Whether a task is already scheduled to save the file.
    is_saving: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct LastUse {
    at: Millis,
    from: String,
}

impl TokenUses {
    /// Loads the uses of API tokens that an earlier process has saved. If the file is unreadable,
    /// starts without data, because the data is not important.
    pub(super) fn open(data_dir: &Path) -> TokenUses {
        let path = data_dir.join(FILE_NAME);
        let uses = fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok());
        let state = UsesState { uses: uses.unwrap_or_default(), is_saving: false };
        TokenUses { path: path.into(), state: Arc::new(Mutex::new(state)) }
    }

    /// Records that an API token was used. Must be called within a Tokio runtime, because a
    /// background task saves the change.
    pub fn record(&self, id: &str, from: Option<SocketAddr>, now: Millis) {
        let mut state = self.lock();
        if state.uses.get(id).is_some_and(|last| (now - last.at).abs() < MIN_UPDATE_INTERVAL_MS) {
            return;
        }
        let from = from.map(|from| from.ip().to_string()).unwrap_or_default();
        state.uses.insert(id.to_owned(), LastUse { at: now, from });
        if !std::mem::replace(&mut state.is_saving, true) {
            #[expect(
                clippy::disallowed_methods,
                reason = "it ends by itself when the file is written"
            )]
            tokio::spawn(self.clone().save());
        }
    }

    /// Returns the last use of each API token on this coordinator.
    pub fn all(&self) -> Vec<TokenUse> {
        let state = self.lock();
        let uses = state.uses.iter().map(|(id, last)| TokenUse {
            id: id.clone(),
            at: tenon_engine::Time(last.at).to_string(),
            from: last.from.clone(),
        });
        uses.collect()
    }

    async fn save(self) {
        tokio::time::sleep(SAVE_DELAY).await;
        let path = self.path.clone();
        let written = tokio::task::spawn_blocking(move || self.write()).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(%error, path = %path.display(), "cannot save the times at which tokens were last used");
        }
    }

    fn write(&self) -> io::Result<()> {
        let text = {
            let mut state = self.lock();
            state.is_saving = false;
            while state.uses.len() > MAX_TOKENS {
                let oldest = state.uses.iter().min_by_key(|(_, last)| last.at);
                let Some(oldest) = oldest.map(|(id, _)| id.clone()) else { break };
                state.uses.remove(&oldest);
            }
            serde_json::to_vec(&state.uses)?
        };
        let part = self.path.with_extension("part");
        fs::write(&part, text)?;
        fs::rename(part, &self.path)
    }

    fn lock(&self) -> MutexGuard<'_, UsesState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored_formats::{assert_nothing_is_lost, rewrite};

    #[test]
    fn uses_of_released_formats_lose_nothing() {
        assert_nothing_is_lost(&[("token-uses", rewrite::<BTreeMap<String, LastUse>>)]);
    }

    #[tokio::test]
    async fn the_last_use_of_a_token_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let uses = TokenUses::open(dir.path());
        let from = "10.0.0.9:51422".parse().ok();
        for at in [1_000_000, 1_030_000, 1_100_000, 1_130_000] {
            uses.record("3f2a90c1d4e5", from, at);
        }
        uses.write().unwrap();
        let again = TokenUses::open(dir.path()).all();
        // The use at 1,130,000 ms is ignored, because it is less than a minute after the previous
        // one.
        assert_eq!(again[0].at, "1970-01-01T00:18:20.000Z");
        assert_eq!((again.len(), &*again[0].from), (1, "10.0.0.9"));
    }
}

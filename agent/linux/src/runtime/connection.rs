//! Finds out whether this machine can connect the networks of tasks to other machines.

#![expect(clippy::disallowed_methods, reason = "no container mounts these files")]

use std::path::{Path, PathBuf};
use std::{fs, io};

use futures_util::future::BoxFuture;
use tenon_task::ConnectionCheck;

use super::Limitation;
use super::checks::check_network;
use super::network::Connector;

/// The method that connects the networks of tasks, and whether it is known to work.
#[derive(Debug)]
pub struct Connection {
    data_dir: PathBuf,
    /// The method, or the reason why there is none.
    pub(super) connector: Result<Connector, Limitation>,
}

impl Connection {
    pub(super) fn detect(data_dir: &Path) -> Connection {
        Connection { data_dir: data_dir.to_owned(), connector: Connector::detect() }
    }

    /// Returns why the networks of tasks cannot be connected. Tries the method in an empty sandbox,
    /// unless it is known to work.
    pub(super) async fn find_problem(&self) -> Option<Limitation> {
        let connector = match &self.connector {
            Ok(_) if self.is_known_to_work() => return None,
            Ok(connector) => connector.clone(),
            Err(missing) => return Some(missing.clone()),
        };
        let data_dir = self.data_dir.clone();
        let trial = move || check_network(&data_dir, &connector, |_| ());
        let problem = tokio::task::spawn_blocking(trial).await.ok()?.err();
        if problem.is_none() {
            // Without the marker, the next task repeats the trial.
            let _ = self.record_success();
        }
        problem
    }

    pub(super) fn is_known_to_work(&self) -> bool {
        self.marker().is_some_and(|marker| marker.exists())
    }

    pub(super) fn record_success(&self) -> io::Result<()> {
        self.marker().map_or(Ok(()), |marker| fs::write(marker, ""))
    }

    pub(super) fn record_failure(&self) {
        let _ = self.marker().map(fs::remove_file);
    }

    /// Returns the path of a file that exists as long as the method is known to work.
    fn marker(&self) -> Option<PathBuf> {
        let name = match self.connector.as_ref().ok()? {
            Connector::Pasta(_) => "pasta-works",
            Connector::Veth => "veth-works",
        };
        Some(self.data_dir.join(name))
    }
}

impl ConnectionCheck for Connection {
    fn can_connect(&self) -> BoxFuture<'_, bool> {
        Box::pin(async { self.find_problem().await.is_none() })
    }
}

//! The proxy of one task, and the thread that accepts its connections.

use std::io;
use std::os::unix::net;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use tenon_hosts::Destination;
use tokio::net::UnixListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::rejection::Rejection;
use crate::route::{Route, Router};
use crate::{HostLog, Settings, Verdict};

/// The maximum number of open connections of a task. Further connections wait.
pub const MAX_CONNECTIONS: usize = 512;
/// The delay after an error of `accept`, such as a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The proxy of one task.
pub struct Proxy {
    router: Router,
    log: Mutex<HostLog>,
    save_log: Box<dyn Fn(&HostLog) + Send + Sync>,
}

/// The thread of a proxy. Dropping this value closes its sockets and all connections.
pub struct ProxyThread {
    _stop: DropGuard,
}

impl Proxy {
    /// Creates a proxy that continues `log`, and calls `save_log` after each change of the log.
    pub fn new(
        settings: Settings,
        log: HostLog,
        save_log: impl Fn(&HostLog) + Send + Sync + 'static,
    ) -> Arc<Proxy> {
        let (router, save_log) = (Router::new(settings), Box::new(save_log));
        Arc::new(Proxy { router, log: Mutex::new(log), save_log })
    }

    /// Returns the hosts that were requested so far.
    pub fn log(&self) -> MutexGuard<'_, HostLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves the sockets on a thread of its own, so that the task's traffic and lookups delay
    /// neither the agent nor other tasks.
    pub fn start(self: Arc<Self>, sockets: Vec<net::UnixListener>) -> io::Result<ProxyThread> {
        let stop = CancellationToken::new();
        let thread = ProxyThread { _stop: stop.clone().drop_guard() };
        // The runtime must be created and dropped outside of the caller's runtime.
        let (report, started) = std::sync::mpsc::channel();
        thread::Builder::new().name("proxy".to_owned()).spawn(move || {
            if let Err(error) = self.run(sockets, &stop, || _ = report.send(Ok(()))) {
                let _ = report.send(Err(error));
            }
        })?;
        started.recv().map_err(io::Error::other)?.map(|()| thread)
    }

    fn run(
        self: Arc<Self>,
        sockets: Vec<net::UnixListener>,
        stop: &CancellationToken,
        report_start: impl FnOnce(),
    ) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let served = runtime.block_on(async {
            let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
            let mut listeners = JoinSet::new();
            for socket in sockets {
                socket.set_nonblocking(true)?;
                let listener = UnixListener::from_std(socket)?;
                listeners.spawn(Arc::clone(&self).accept(listener, Arc::clone(&permits)));
            }
            report_start();
            stop.cancelled().await;
            Ok(())
        });
        // A lookup cannot be interrupted.
        runtime.shutdown_background();
        served
    }

    async fn accept(self: Arc<Self>, listener: UnixListener, permits: Arc<Semaphore>) {
        let mut connections = JoinSet::new();
        loop {
            let Ok((entrypoint, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            let (proxy, permit) = (Arc::clone(&self), Arc::clone(&permits).acquire_owned().await);
            while connections.try_join_next().is_some() {}
            connections.spawn(async move {
                // An error only concerns the client, which sees a reset connection.
                let _ = proxy.serve_handover(entrypoint).await;
                drop(permit);
            });
        }
    }

    /// Decides about a destination, and records the decision.
    pub(crate) async fn admit(
        &self,
        destination: &Destination,
        is_tunnel: bool,
    ) -> Result<Route<'_>, Rejection> {
        let (route, verdict) = match self.router.find_route(destination, is_tunnel).await {
            Ok((route, verdict)) => (Ok(route), verdict),
            Err(reason) => (Err(Rejection::refused(&reason)), Verdict::Refused(reason)),
        };
        self.record(destination, verdict);
        route
    }

    /// Records a destination as refused if the machine's proxy has not let it pass.
    pub(crate) fn record_rejection(&self, destination: &Destination, rejection: &Rejection) {
        if rejection.is_of_machine_proxy {
            self.record(destination, Verdict::Refused(rejection.message.clone()));
        }
    }

    fn record(&self, destination: &Destination, verdict: Verdict) {
        let mut log = self.log();
        if log.add(destination.to_entry(), verdict) {
            (self.save_log)(&log);
        }
    }
}

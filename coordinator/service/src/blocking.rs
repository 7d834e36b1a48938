//! Runs blocking work, such as disk access, outside the async worker threads.
//!
//! A thread cannot be stopped when its client leaves. Work therefore waits for its permits before
//! it gets a thread, and keeps them until it has ended.

use std::any::Any;
use std::sync::Arc;

use tenon_fault::{Fault, Result};
use tokio::runtime::Runtime;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::task::futures::TaskLocalFuture;

use crate::{ClientBudget, RequestCharge};

tokio::task_local! {
    static THREAD_LIMIT: ThreadLimit;
}

/// Limits the threads that a future can use through [`blocking`].
#[derive(Clone)]
pub struct ThreadLimit(Source);

#[derive(Clone)]
enum Source {
    /// Each piece of work waits for a thread of this client. A handler also needs a turn.
    Client(Arc<ClientBudget>, Option<Arc<Turn>>),
    /// The future already has its permits.
    Permits(Permits),
}

/// The permit of one request to do blocking work. A request takes it before its first call of
/// [`blocking`], and keeps it until its handler returns. This limits the number of requests that
/// hold intermediate results in memory.
type Turn = Mutex<Option<OwnedSemaphorePermit>>;
type Permits = Vec<Arc<OwnedSemaphorePermit>>;

impl ThreadLimit {
    /// Creates the thread limit for the handler of one request.
    pub fn for_handler(client: Arc<ClientBudget>) -> ThreadLimit {
        ThreadLimit(Source::Client(client, Some(Arc::default())))
    }

    /// Creates the thread limit for a response that is produced while it is sent.
    pub fn for_stream(client: Arc<ClientBudget>) -> ThreadLimit {
        ThreadLimit(Source::Client(client, None))
    }

    /// Creates a thread limit under which all blocking work keeps these permits until it has ended.
    pub(crate) fn keeping(permits: Permits) -> ThreadLimit {
        ThreadLimit(Source::Permits(permits))
    }

    /// Applies this thread limit to all blocking work of `future`.
    pub fn scope<F: Future>(self, future: F) -> TaskLocalFuture<ThreadLimit, F> {
        THREAD_LIMIT.scope(self, future)
    }

    /// Applies this thread limit to the blocking work of all futures that `poll` polls.
    pub fn sync_scope<T>(self, poll: impl FnOnce() -> T) -> T {
        THREAD_LIMIT.sync_scope(self, poll)
    }
}

/// Waits until the current future may use a thread. Work that no client has requested never waits.
async fn acquire_permits() -> Result<Permits> {
    Ok(match THREAD_LIMIT.try_with(|limit| limit.0.clone()) {
        Ok(Source::Client(client, turn)) => {
            if let Some(turn) = turn {
                let mut turn = turn.lock().await;
                if turn.is_none() {
                    *turn = Some(client.acquire_turn().await?);
                }
            }
            vec![Arc::new(client.acquire_thread().await?)]
        }
        Ok(Source::Permits(permits)) => permits,
        Err(_) => Vec::new(),
    })
}

/// Gives up the current request's permit for blocking work, so that the client's other requests can
/// proceed. Call it before a long wait, and only if the request holds little memory. The next call
/// of [`blocking`] waits for a new permit.
pub async fn end_turn() {
    if let Ok(Source::Client(_, Some(turn))) = THREAD_LIMIT.try_with(|limit| limit.0.clone()) {
        turn.lock().await.take();
    }
}

/// Charges the memory that a streamed response keeps between its pieces to its client.
pub struct StreamMemory(Option<RequestCharge>);

impl StreamMemory {
    /// Charges `bytes` to the client of the current request, if there is one.
    pub fn new(bytes: usize) -> Result<StreamMemory> {
        Ok(StreamMemory(current_client().map(|client| client.admit(bytes)).transpose()?))
    }

    /// Raises the charge to `bytes`, unless it is already higher. Fails if the budget is too small.
    pub fn grow_to(&mut self, bytes: usize) -> Result<()> {
        self.0.as_mut().map_or(Ok(()), |charge| charge.grow_to(bytes))
    }
}

/// Returns the client whose threads the current future waits for, if there is one.
pub(crate) fn current_client() -> Option<Arc<ClientBudget>> {
    match THREAD_LIMIT.try_with(|limit| limit.0.clone()) {
        Ok(Source::Client(client, _)) => Some(client),
        _ => None,
    }
}

/// Reserves one of the client's threads until `work` has ended. Use it for work that holds much
/// memory across several calls of [`blocking`], so that only a few such requests run at once.
pub async fn with_thread<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    ThreadLimit::keeping(acquire_permits().await?).scope(work).await
}

/// Runs `work` with a permit of a pool that all clients share.
///
/// The client's own permit is acquired first. A client therefore cannot fill the queue of the pool,
/// and never holds a shared permit while it waits for its own work.
pub async fn with_permit<T>(
    pool: &Arc<Semaphore>,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let mut permits = acquire_permits().await?;
    permits.push(Arc::new(pool.clone().acquire_owned().await.map_err(Fault::internal)?));
    ThreadLimit::keeping(permits).scope(work).await
}

/// Runs a function that can block, such as disk access, on a separate thread. Returns the result of
/// the function. During a request, it first waits for a thread of the client's [`ClientBudget`].
///
/// # Errors
/// Returns the error of the function, or an internal error if the function has panicked.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    blocking_in(None, work).await
}

/// Like [`blocking`], but takes the thread from `pool` if there is one.
pub(crate) async fn blocking_in<T: Send + 'static>(
    pool: Option<&Runtime>,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = run_boxed(pool, Box::new(move || Box::new(work()))).await?;
    *done.downcast::<Result<T>>().map_err(|_| {
        Fault::internal("a blocking function has returned a value of the wrong type")
    })?
}

type AnyResult = Box<dyn Any + Send>;

/// With boxed types, this function is compiled only once, and not for each result type.
async fn run_boxed(
    pool: Option<&Runtime>,
    work: Box<dyn FnOnce() -> AnyResult + Send>,
) -> Result<AnyResult> {
    let permits = acquire_permits().await?;
    let work = move || {
        let _permits = permits;
        work()
    };
    let thread = match pool {
        Some(pool) => pool.spawn_blocking(work),
        None => tokio::task::spawn_blocking(work),
    };
    thread.await.map_err(Fault::internal)
}

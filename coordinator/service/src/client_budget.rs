//! The threads and the memory that all requests of one client share on a coordinator.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use tenon_fault::{Fault, Result, codes};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// Maximum number of a client's requests that may hold intermediate results in memory at the same
/// time, for each thread of the client.
const TURNS_PER_THREAD: usize = 8;

static CORES: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));

/// The resources of one client. If the client uses them up, only its own requests wait or fail.
pub struct ClientBudget {
    threads: Arc<Semaphore>,
    turns: Arc<Semaphore>,
    /// Limits the client's streams to half of its threads, and to half of the cores.
    stream_turns: Arc<Semaphore>,
    /// The limit for `request_bytes`. The same limit applies separately to `unsent_bytes`.
    max_bytes: usize,
    request_bytes: AtomicUsize,
    unsent_bytes: AtomicUsize,
    response_sent: Notify,
}

/// The memory of a request in progress. Dropping this value returns it to the budget.
pub struct RequestCharge {
    budget: Arc<ClientBudget>,
    bytes: usize,
}

/// The memory of a part of a response. Dropping this value returns it to the budget.
pub struct ResponseCharge {
    budget: Arc<ClientBudget>,
    bytes: usize,
}

impl ClientBudget {
    /// Creates a budget with `max_bytes` for requests, and the same amount for unsent responses.
    pub fn new(threads: usize, max_bytes: usize) -> Arc<ClientBudget> {
        Arc::new(ClientBudget {
            threads: Arc::new(Semaphore::new(threads)),
            turns: Arc::new(Semaphore::new(threads * TURNS_PER_THREAD)),
            stream_turns: Arc::new(Semaphore::new((threads.min(*CORES) / 2).max(1))),
            max_bytes,
            request_bytes: AtomicUsize::new(0),
            unsent_bytes: AtomicUsize::new(0),
            response_sent: Notify::new(),
        })
    }

    /// Returns the limit for the memory of all requests, in bytes.
    pub fn max_bytes(&self) -> usize {
        self.max_bytes
    }

    /// Accepts a new request that occupies `bytes`, unless the client has used up its memory.
    pub fn admit(self: &Arc<Self>, bytes: usize) -> Result<RequestCharge> {
        if self.has_too_much_unsent() {
            let message = format!(
                "the responses that this client has not read exceed the limit of {} bytes",
                self.max_bytes
            );
            return Err(Fault::new(codes::OVERLOADED_CLIENT, message)
                .hint("read or close the open responses, and send the request again"));
        }
        let mut charge = RequestCharge { budget: self.clone(), bytes: 0 };
        charge.grow_to(bytes)?;
        Ok(charge)
    }

    /// Counts a part of a response as unsent. This cannot fail, because the response already exists.
    pub fn charge_response(self: &Arc<Self>, bytes: usize) -> ResponseCharge {
        self.unsent_bytes.fetch_add(bytes, Ordering::SeqCst);
        ResponseCharge { budget: self.clone(), bytes }
    }

    /// Waits until the client has few enough working requests for another one to begin.
    pub(crate) async fn acquire_turn(&self) -> Result<OwnedSemaphorePermit> {
        self.turns.clone().acquire_owned().await.map_err(Fault::internal)
    }

    /// Waits until another stream may produce a piece. Also returns whether it had to wait.
    pub(crate) async fn acquire_stream_turn(&self) -> Result<(OwnedSemaphorePermit, bool)> {
        if let Ok(turn) = self.stream_turns.clone().try_acquire_owned() {
            return Ok((turn, false));
        }
        Ok((self.stream_turns.clone().acquire_owned().await.map_err(Fault::internal)?, true))
    }

    /// Waits for a free thread, and until the client has read enough of its responses.
    pub(crate) async fn acquire_thread(&self) -> Result<OwnedSemaphorePermit> {
        let permit = self.threads.clone().acquire_owned().await.map_err(Fault::internal)?;
        self.wait_for_reader().await;
        Ok(permit)
    }

    /// Waits until the client has read enough of its responses.
    pub async fn wait_for_reader(&self) {
        loop {
            let sent = self.response_sent.notified();
            if !self.has_too_much_unsent() {
                return;
            }
            sent.await;
        }
    }

    /// Returns whether no request, response or thread uses this budget.
    pub fn is_unused(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) == 1 && Arc::strong_count(&self.threads) == 1
    }

    fn has_too_much_unsent(&self) -> bool {
        self.unsent_bytes.load(Ordering::SeqCst) > self.max_bytes
    }
}

impl RequestCharge {
    /// Raises the charge to `bytes`, unless it is already higher. Fails if the budget is too small.
    pub fn grow_to(&mut self, bytes: usize) -> Result<()> {
        let limit = self.budget.max_bytes;
        if bytes > limit {
            let message =
                format!("the request needs more than the limit of {limit} bytes of memory");
            return Err(Fault::new(codes::TOO_LARGE_BODY, message)
                .hint("send a request with fewer lines and list items"));
        }
        let growth = bytes.saturating_sub(self.bytes);
        let add = |used: usize| Some(used + growth).filter(|total| *total <= limit);
        self.budget.request_bytes.try_update(Ordering::SeqCst, Ordering::SeqCst, add).map_err(
            |_| {
                let message = format!(
                    "the requests of this client that are in progress exceed the limit of {limit} \
                     bytes"
                );
                Fault::new(codes::OVERLOADED_CLIENT, message)
                    .hint("send fewer requests at the same time")
            },
        )?;
        self.bytes += growth;
        Ok(())
    }
}

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.budget.request_bytes.fetch_sub(self.bytes, Ordering::SeqCst);
    }
}

impl Drop for ResponseCharge {
    fn drop(&mut self) {
        let before = self.budget.unsent_bytes.fetch_sub(self.bytes, Ordering::SeqCst);
        if before > self.budget.max_bytes {
            self.budget.response_sent.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::{ThreadLimit, blocking, end_turn, with_permit, with_thread};

    #[tokio::test]
    async fn abandoned_work_keeps_its_permits_until_it_has_ended() {
        let (client, pool) = (ClientBudget::new(1, 100), Arc::new(Semaphore::new(1)));
        let (finish, finished) = mpsc::channel::<()>();
        let work = with_permit(&pool, blocking(move || Ok(finished.recv())));
        assert!(ThreadLimit::for_handler(client.clone()).scope(work).now_or_never().is_none());

        assert!(client.acquire_thread().now_or_never().is_none());
        assert!(!client.is_unused() && pool.available_permits() == 0);
        drop(finish);
        let next = with_permit(&pool, blocking(|| Ok(7)));
        assert_eq!(ThreadLimit::for_handler(client.clone()).scope(next).await.unwrap(), 7);
    }

    #[test]
    fn a_watch_waits_until_its_client_has_read_enough() {
        let client = ClientBudget::new(1, 100);
        let unread = client.charge_response(101);
        let mut waiting = Box::pin(client.wait_for_reader());
        assert!((&mut waiting).now_or_never().is_none());
        drop(unread);
        assert!(waiting.now_or_never().is_some());
    }

    #[tokio::test]
    async fn a_client_without_a_free_thread_does_not_block_a_shared_pool() {
        let (client, pool) = (ClientBudget::new(1, 100), Arc::new(Semaphore::new(1)));
        let _busy = client.acquire_thread().await.unwrap();
        let work = with_permit(&pool, blocking(|| Ok(())));
        let mut waiting = Box::pin(ThreadLimit::for_handler(client.clone()).scope(work));
        assert!((&mut waiting).now_or_never().is_none());
        assert_eq!(pool.available_permits(), 1);
    }

    #[tokio::test]
    async fn a_handler_keeps_its_turn_between_two_pieces_of_work() {
        let client = ClientBudget::new(1, 100);
        let used_turns = || TURNS_PER_THREAD - client.turns.available_permits();
        let handler = async {
            assert_eq!(used_turns(), 0);
            for _ in 0..2 {
                blocking(|| Ok(())).await.unwrap();
                assert_eq!(used_turns(), 1);
            }
            end_turn().await;
            assert_eq!(used_turns(), 0);
            blocking(|| Ok(())).await.unwrap();
        };
        ThreadLimit::for_handler(client.clone()).scope(handler).await;
        assert_eq!(used_turns(), 0);
    }

    #[tokio::test]
    async fn a_handler_with_large_data_keeps_its_thread_between_two_pieces_of_work() {
        let client = ClientBudget::new(1, 100);
        let handler = with_thread(async {
            blocking(|| Ok(())).await?;
            assert!(client.acquire_thread().now_or_never().is_none());
            blocking(|| Ok(())).await
        });
        ThreadLimit::for_handler(client.clone()).scope(handler).await.unwrap();
        assert!(client.acquire_thread().now_or_never().is_some());
    }

    #[test]
    fn work_waits_until_the_client_reads_its_responses() {
        let client = ClientBudget::new(1, 100);
        let unsent = client.charge_response(101);
        let mut waiting = Box::pin(client.acquire_thread());
        assert!((&mut waiting).now_or_never().is_none());
        assert_eq!(client.admit(1).err().unwrap().code(), "overloaded/client");
        drop(unsent);
        assert!(waiting.now_or_never().is_some());
    }

    #[test]
    fn requests_share_the_memory_of_their_client() {
        let client = ClientBudget::new(1, 100);
        let [mut first, mut second] = [10, 10].map(|bytes| client.admit(bytes).unwrap());
        first.grow_to(90).unwrap();
        assert_eq!(second.grow_to(11).unwrap_err().code(), "overloaded/client");
        drop(first);
        second.grow_to(100).unwrap();
        assert_eq!(second.grow_to(101).unwrap_err().code(), "too-large/body");
        drop(second);
        assert!(client.is_unused());
    }
}

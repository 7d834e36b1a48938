//! Charges each request to the [`ClientBudget`] of its sender, so that no client can take the
//! threads or the memory that other clients need.
//!
//! This applies to all methods and routes. Handlers need no limits of their own for concurrent
//! requests, as long as they do their expensive work in [`tenon_node::blocking`].

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tenon_fault::Result;
use tenon_node::{ClientBudget, RequestCharge, ResponseCharge, ThreadLimit};

use super::request_body::BodyCharge;
use super::request_size::{BodyMeter, head_bytes, query_bytes};
use crate::Limits;

/// The owner of a budget.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Client {
    /// All tokens and browser sessions of the person with this name. For tokens without an owner, it
    /// is the name of the token. Without authentication, all users have the same name.
    User(String),
    /// All anonymous callers of one API method, or of the routes that have no method.
    Anonymous(Option<String>),
}

/// The budgets of the clients that have requests in progress.
pub struct Clients {
    limits: Limits,
    budgets: Mutex<HashMap<Client, Arc<ClientBudget>>>,
}

/// The memory that one request has been charged. The charge ends when all clones are dropped.
///
/// Handlers find it in the extensions of a user's request. They only need it for large copies, and
/// for work that continues outside of the response.
#[derive(Clone)]
pub struct Account {
    budget: Arc<ClientBudget>,
    /// The memory of the request without its body, in bytes.
    head_bytes: usize,
    charge: Arc<Mutex<RequestCharge>>,
}

impl Account {
    /// Admits a request that needs `head_bytes` of memory without its body.
    pub(super) fn open(budget: &Arc<ClientBudget>, head_bytes: usize) -> Result<Account> {
        let charge = Arc::new(Mutex::new(budget.admit(head_bytes)?));
        Ok(Account { budget: budget.clone(), head_bytes, charge })
    }

    /// Raises the charge for the data of this request to `bytes`, unless it is already higher.
    pub fn reserve(&self, bytes: usize) -> Result<()> {
        lock(&self.charge).grow_to(self.head_bytes + bytes)
    }

    /// Raises the charge for a request that copies stored data, to at most two thirds of the budget.
    /// Without this maximum, a client could never read or cancel a very large run.
    pub fn reserve_for_stored_data(&self, bytes: usize) -> Result<()> {
        self.reserve(bytes.min(self.budget.max_bytes() / 3 * 2))
    }

    /// Returns the budget of the request's client.
    pub fn budget(&self) -> &Arc<ClientBudget> {
        &self.budget
    }

    /// Returns the thread limit for work that continues after the handler has returned.
    pub fn thread_limit(&self) -> ThreadLimit {
        ThreadLimit::for_stream(self.budget.clone())
    }
}

impl Clients {
    pub fn new(limits: Limits) -> Clients {
        Clients { limits, budgets: Mutex::default() }
    }

    /// Returns the budget of a client, and creates it if necessary.
    pub(super) fn budget(&self, client: Client) -> Arc<ClientBudget> {
        let mut budgets = lock(&self.budgets);
        if !budgets.contains_key(&client) {
            budgets.retain(|_, budget| !budget.is_unused());
        }
        let create = || ClientBudget::new(self.limits.client_threads, self.limits.client_bytes);
        budgets.entry(client).or_insert_with(create).clone()
    }

    /// Executes a request of a user within the user's budget. `grpc_method` is `None` for HTTP.
    pub(super) async fn serve(
        &self,
        user: String,
        grpc_method: Option<&str>,
        request: Request,
        next: Next,
    ) -> Result<Response> {
        let budget = self.budget(Client::User(user));
        let (mut parts, body) = request.into_parts();
        let account = Account::open(&budget, head_bytes(&parts) + query_bytes(&parts))?;
        parts.extensions.insert(account.clone());
        let body_charge = BodyCharge::new(account.clone());
        let body = body_charge.attach(body, BodyMeter::new(grpc_method), parts.version);
        let handled = next.run(Request::from_parts(parts, body));
        let response = ThreadLimit::for_handler(budget).scope(handled).await;
        // If the body exceeded the budget, this error explains more than the handler's response.
        if let Some(fault) = body_charge.refusal() {
            return Err(fault);
        }
        Ok(response.map(|body| Body::new(ChargedBody::new(body, account))))
    }

    /// Executes an anonymous request with a large or streamed response, and charges the threads and
    /// the unsent data of the response to the budget `name`.
    pub(super) async fn serve_anonymous(
        &self,
        name: &str,
        handled: impl Future<Output = Result<Response>>,
    ) -> Result<Response> {
        let budget = self.budget(Client::Anonymous(Some(name.to_owned())));
        let account = Account::open(&budget, 0)?;
        let response = ThreadLimit::for_handler(budget).scope(handled).await?;
        Ok(response.map(|body| Body::new(ChargedBody::new(body, account))))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

type NextFrame = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

/// A response whose data counts as unsent until the connection has written it.
struct ChargedBody {
    body: Body,
    /// The first frame, if it was ready at once and the connection has not asked for it yet.
    first: NextFrame,
    /// A stream keeps parts of its request, so the request is charged until the response ends.
    account: Account,
}

/// Data that stays charged until its last reference is dropped.
struct ChargedData {
    data: Bytes,
    _charge: ResponseCharge,
}

impl AsRef<[u8]> for ChargedData {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl ChargedBody {
    /// Charges the first frame at once, because HTTP/2 may not ask for it before the client reads.
    fn new(body: Body, account: Account) -> ChargedBody {
        let mut charged = ChargedBody { body, first: Poll::Pending, account };
        if !charged.body.is_end_stream() {
            charged.first = charged.poll_and_charge(&mut Context::from_waker(Waker::noop()));
        }
        charged
    }

    fn poll_and_charge(&mut self, context: &mut Context<'_>) -> NextFrame {
        let poll = || Pin::new(&mut self.body).poll_frame(context);
        self.account.thread_limit().sync_scope(poll).map_ok(|frame| {
            frame.map_data(|data| {
                let charge = self.account.budget.charge_response(data.len());
                Bytes::from_owner(ChargedData { data, _charge: charge })
            })
        })
    }
}

impl HttpBody for ChargedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        match std::mem::replace(&mut self.first, Poll::Pending) {
            Poll::Pending => self.poll_and_charge(context),
            first @ Poll::Ready(_) => first,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_pending() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let first = match &self.first {
            Poll::Ready(Some(Ok(frame))) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        let rest = self.body.size_hint().exact();
        rest.map_or_else(SizeHint::default, |rest| SizeHint::with_exact(rest + first as u64))
    }
}

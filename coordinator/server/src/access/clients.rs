//! Charges each request to the [`ClientBudget`] of its sender, so that no client can take the
//! threads or the memory that other clients need.
//!
//! This applies to all methods and routes. Handlers need no limits of their own for concurrent
//! requests, as long as they do their expensive work in [`tenon_service::blocking`].

use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use tenon_fault::Result;
use tenon_limits::PerKey;
use tenon_service::{ClientBudget, RequestCharge, ResponseCharge, ThreadLimit, end_turn};

use super::request_body::BodyCharge;
use super::request_size::{BodyMeter, head_bytes, query_bytes};
use super::response_body::{Payer, charge_body};
use crate::Limits;

/// The owner of a budget.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Client {
    /// All tokens and browser sessions of the person with this name. For tokens without an owner, it
    /// is the name of the token. Without authentication, all users have the same name.
    User(String),
    /// All anonymous callers of one API method, or of the routes that have no method.
    Anonymous(Option<String>),
    /// All senders of requests to the listeners of this namespace.
    Listeners(String),
}

/// The budgets of the clients that have requests in progress.
pub struct Clients {
    limits: Limits,
    budgets: PerKey<Client, ClientBudget>,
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
        self.charge.lock().unwrap_or_else(PoisonError::into_inner).grow_to(self.head_bytes + bytes)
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

impl Payer for Account {
    type Charge = ResponseCharge;

    fn charge(&self, bytes: usize) -> ResponseCharge {
        self.budget.charge_response(bytes)
    }

    fn scope<T>(&self, produce: impl FnOnce() -> T) -> T {
        self.thread_limit().sync_scope(produce)
    }
}

impl Clients {
    pub fn new(limits: Limits) -> Clients {
        Clients { limits, budgets: PerKey::new(ClientBudget::is_unused) }
    }

    /// Returns the budget of a client, and creates it if necessary.
    pub(super) fn budget(&self, client: Client) -> Arc<ClientBudget> {
        let create = || ClientBudget::new(self.limits.client_threads, self.limits.client_bytes);
        self.budgets.get_or_create(client, create)
    }

    /// Executes `work` for a listener with the threads of its namespace, so that checking signatures
    /// does not delay the webhooks of other namespaces and of repositories.
    pub async fn serve_listener<T>(&self, namespace: &str, work: impl Future<Output = T>) -> T {
        end_turn().await;
        let budget = self.budget(Client::Listeners(namespace.to_owned()));
        ThreadLimit::for_handler(budget).scope(work).await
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
        // A stream keeps parts of its request, so the request is charged until the response ends.
        Ok(charge_body(response, account))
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
        Ok(charge_body(response, account))
    }
}

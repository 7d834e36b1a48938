//! Handles `watch` requests: sends the current objects, and then their changes, until the client
//! disconnects.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::extract::ws::{Message, Utf8Bytes, WebSocket, WebSocketUpgrade};
use axum::http::{StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use tenon_kubernetes::accept::ResponseFormat;
use tenon_kubernetes::watch::{WatchEventType, WatchEventWriter};
use tenon_kubernetes::{ResourceKind, ResourceVersion, Status};
use tenon_node::Handle;
use tenon_service::{ResponseCharge, blocking, format_piece, in_stream_turn};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::KubernetesCall;
use super::cache::{CachedObject, WatchCache, WatchGuard};
use super::errors::{KubernetesError, Result};
use super::initial_objects::{InitialObjects, ObjectFreed};
use super::read::{ListPage, ObjectSelection, read_page, to_api_version};
use super::responses::{content, current_time};
use crate::access::{Account, StreamErrorFormat, TOKEN_PROTOCOL_PREFIX, wait_until_invalid};
use crate::events::stream_limits::CountedStream;
use crate::results::SearchIndex;

/// The interval between bookmark events, which tell a watching client the `resourceVersion` it has
/// caught up to.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum size, in bytes, of a WebSocket message from a client. Its content is ignored.
const MAX_CLIENT_MESSAGE_BYTES: usize = 4 << 10;
/// Maximum number of changes that a watch examines in one turn.
const MAX_CHANGES_PER_TURN: usize = 256;

/// A watch event as a line of JSON. It counts as an unsent response until its charge is dropped.
type ChargedLine = (Bytes, Option<ResponseCharge>);

/// The state of a client's `watch` request, including the events not yet sent.
pub struct Watcher {
    node: Handle,
    search_index: Arc<SearchIndex>,
    /// Charges the memory of this watch to its client. `None` for agents and coordinators, which
    /// have no budget.
    account: Option<Account>,
    cache: Arc<WatchCache>,
    wanted: Arc<ObjectSelection>,
    encoder: EventEncoder,
    /// The unsent objects that already existed when the watch started. If the client asked for it,
    /// they are followed by a bookmark event with the version `ends_initial`.
    initial: InitialObjects,
    ends_initial: Option<ResourceVersion>,
    /// The token for the next page of initial objects, or an empty string after the last page.
    next_page: String,
    /// The position in the watch cache from which the next change is read.
    position: u64,
    /// The log index up to which the client has already seen all changes.
    after: u64,
    end: watch::Receiver<u64>,
    until: Option<Instant>,
    bookmark_at: Instant,
    is_over: bool,
    shutdown: CancellationToken,
    _watching: WatchGuard,
    _counted: CountedStream,
}

impl Watcher {
    /// Starts a watch at the `resourceVersion` that the client has requested.
    pub async fn open(
        call: &KubernetesCall,
        wanted: ObjectSelection,
        format: ResponseFormat,
    ) -> Result<Watcher> {
        let cache = call.state.cache.clone();
        let counted = call.state.api.count_event_stream(&call.context.caller)?;
        let (end, watching) = cache.watch();
        let options = &wanted.options;
        let given = options.resource_version.filter(|_| !options.send_initial_events);
        let seconds = options.timeout_seconds.map(|it| Duration::from_secs(it.into()));
        let mut watcher = Watcher {
            encoder: EventEncoder {
                kind: wanted.kind,
                format,
                writer: WatchEventWriter::new(wanted.kind, format),
                is_first: true,
            },
            node: call.state.api.node.clone(),
            search_index: call.state.api.search_index.clone(),
            account: call.parts.extensions.get().cloned(),
            next_page: String::new(),
            initial: InitialObjects::default(),
            ends_initial: None,
            position: 0,
            after: 0,
            end,
            until: seconds.map(|it| Instant::now() + it),
            bookmark_at: Instant::now() + BOOKMARK_INTERVAL,
            is_over: false,
            shutdown: call.state.api.shutdown.clone(),
            _watching: watching,
            _counted: counted,
            cache,
            wanted: Arc::new(wanted),
        };
        match given {
            Some(version) => watcher.resume_after(call, version).await?,
            None => {
                let page = watcher.read_current(None).await?;
                if watcher.wanted.options.send_initial_events {
                    watcher.ends_initial = Some(page.version);
                }
                (watcher.position, watcher.next_page) = (page.end, page.next);
                watcher.set_initial(page.items)?;
            }
        }
        Ok(watcher)
    }

    /// Reads the next page of existing objects.
    async fn read_current(&self, limit: Option<usize>) -> Result<ListPage> {
        let (node, cache) = (self.node.clone(), self.cache.clone());
        let index = self.search_index.clone();
        let (wanted, after) = (self.wanted.clone(), self.next_page.clone());
        let read = blocking(move || Ok(read_page(&node, &index, &cache, &wanted, limit, &after)));
        match &self.account {
            Some(account) => account.thread_limit().scope(read).await?,
            None => read.await?,
        }
    }

    /// Queues existing objects. The client is charged for those that the watch cache does not hold.
    fn set_initial(&mut self, objects: Vec<Arc<CachedObject>>) -> Result<()> {
        let initial = InitialObjects::new(objects);
        if let Some(account) = &self.account {
            account.reserve(initial.own_bytes() + initial.queue_bytes())?;
        }
        self.initial = initial;
        Ok(())
    }

    /// Returns the next object that existed when the watch started, or `None` after the last one.
    async fn next_initial(&mut self) -> Result<Option<Arc<CachedObject>>, Status> {
        loop {
            let object = self.initial.pop().map_err(|ObjectFreed| {
                let since = self.cache.read(|state| state.since());
                since.map_or_else(Status::internal, slow_client_status)
            })?;
            if object.is_some() || self.next_page.is_empty() {
                return Ok(object);
            }
            let queued = self.read_current(None).await.and_then(|page| {
                self.next_page = page.next;
                self.set_initial(page.items)
            });
            queued.map_err(|error| Status::internal(error.code()))?;
        }
    }

    /// Starts a watch that only sends the changes after a `resourceVersion` that the client already
    /// knows.
    async fn resume_after(
        &mut self,
        call: &KubernetesCall,
        version: ResourceVersion,
    ) -> Result<()> {
        let (place, end, since) = self.cache.read(|state| {
            // A version that is too high comes from another cluster, or from the time before a
            // backup was restored.
            let is_known = version.index() <= state.index() + 1;
            let place = state.position_after(version.seen()).filter(|_| is_known);
            (place, state.end(), state.since())
        })?;
        self.after = version.seen();
        if let Some(place) = place {
            self.position = place;
            return Ok(());
        }
        // If the cache no longer has the changes, a client that watches a single object only gets
        // its current state, if it has changed.
        let is_one =
            self.wanted.options.fields.name().is_some() && !self.wanted.namespace.is_empty();
        let items = match is_one || call.is_web_socket() {
            true => self.read_current(Some(1)).await?.items,
            false => Vec::new(),
        };
        (self.position, self.after) = (end, 0);
        if call.is_web_socket() && !is_one {
            // The Tekton Dashboard always reconnects with the version of its first list. Any new
            // object makes it request the list again.
            self.set_initial(items.into_iter().take(1).collect())?;
        } else if is_one && !items.is_empty() {
            let is_news = |shown: &Arc<CachedObject>| {
                let own =
                    shown.outline()["metadata"]["resourceVersion"].as_str().unwrap_or_default();
                ResourceVersion::parse(own).ok().flatten() > Some(version)
            };
            self.set_initial(items.into_iter().filter(is_news).collect())?;
        } else {
            return Err(Status::expired(version, ResourceVersion::complete(since)).into());
        }
        Ok(())
    }

    /// Returns the next watch event, or `None` if the watch has ended. If the future is dropped, an
    /// event can be lost.
    async fn next(&mut self) -> Option<ChargedLine> {
        let shutdown = self.shutdown.clone();
        let line = shutdown.run_until_cancelled(self.next_line()).await??;
        let charge = self.account.as_ref().map(|it| it.budget().charge_response(line.len()));
        Some((line, charge))
    }

    async fn next_line(&mut self) -> Option<Bytes> {
        loop {
            // Each event can be a copy of a large object, so wait while too much is unread.
            if let Some(account) = &self.account {
                account.budget().wait_for_reader().await;
            }
            if self.is_over {
                return None;
            }
            match self.next_initial().await {
                Ok(Some(object)) => {
                    let encoded = self.encode_initial(object).await;
                    return Some(encoded.unwrap_or_else(|status| self.fail(&status)));
                }
                Ok(None) => {}
                Err(status) => return Some(self.fail(&status)),
            }
            if let Some(version) = self.ends_initial.take() {
                return Some(line(&self.encoder.writer.bookmark(version, true)));
            }
            if *self.end.borrow_and_update() > self.position {
                match self.read_change().await {
                    Ok(None) => continue,
                    Ok(line) => return line,
                    Err(status) => return Some(self.fail(&status)),
                }
            }
            if self.wanted.options.bookmarks && Instant::now() >= self.bookmark_at {
                self.bookmark_at = Instant::now() + BOOKMARK_INTERVAL;
                let index =
                    self.cache.read(|state| (state.end() == self.position).then(|| state.index()));
                if let Ok(Some(index)) = index {
                    return Some(line(
                        &self.encoder.writer.bookmark(ResourceVersion::complete(index), false),
                    ));
                }
            }
            let until = self.until.unwrap_or(self.bookmark_at + BOOKMARK_INTERVAL);
            tokio::select! {
                changed = self.end.changed() => changed.ok()?,
                () = tokio::time::sleep_until(until.min(self.bookmark_at)) => {
                    if self.until.is_some_and(|until| Instant::now() >= until) {
                        return None;
                    }
                    if !self.wanted.options.bookmarks {
                        self.bookmark_at = Instant::now() + BOOKMARK_INTERVAL;
                    }
                }
            }
        }
    }

    /// Charges the client for the buffer of a WebSocket, which grows for each line and never shrinks.
    /// Returns the line, or the `ERROR` event if the client has too little memory left.
    fn reserve_send_buffer(&mut self, line: Bytes) -> Bytes {
        match self.account.as_ref().map(|it| it.reserve_for_stored_data(2 * line.len())) {
            Some(Err(fault)) => self.fail(&Status::internal(fault)),
            _ => line,
        }
    }

    /// Ends the watch because of an error, and returns the `ERROR` event for its client.
    fn fail(&mut self, status: &Status) -> Bytes {
        self.is_over = true;
        line(&WatchEventWriter::error(status))
    }

    /// Produces a part of the watch in a turn of its client.
    async fn in_turn<T: Send + 'static>(
        &self,
        work: impl Future<Output = tenon_fault::Result<(T, usize)>> + Send + 'static,
    ) -> Result<T, Status> {
        let produced = match &self.account {
            Some(account) => account.thread_limit().scope(in_stream_turn(work)).await,
            None => in_stream_turn(work).await,
        };
        produced.map_err(Status::internal)
    }

    /// Returns the watch event for an object that existed when the watch started.
    async fn encode_initial(&mut self, object: Arc<CachedObject>) -> Result<Bytes, Status> {
        let mut encoder = self.encoder.clone();
        let encode = format_piece(move || {
            let line = encoder.encode(WatchEventType::Added, &object);
            let bytes = line.len();
            Ok(((line, encoder), bytes))
        });
        let (line, encoder) = self.in_turn(encode).await?;
        self.encoder = encoder;
        Ok(line)
    }

    /// Examines the next changes in the cache, and returns the event for the first that concerns the
    /// client. Taking one change at a time lets the cache free those that a slow client has not reached.
    async fn read_change(&mut self) -> Result<Option<Bytes>, Status> {
        let (cache, wanted) = (self.cache.clone(), self.wanted.clone());
        let (mut position, after, mut encoder) = (self.position, self.after, self.encoder.clone());
        let read = async move {
            let find = move || Ok((find_change(&cache, &wanted, &mut position, after), position));
            let (found, position) = blocking(find).await?;
            let (line, encoder) = match found {
                Ok(Some((event, object))) => {
                    format_piece(move || Ok((Some(encoder.encode(event, &object)), encoder)))
                        .await?
                }
                Ok(None) => (None, encoder),
                Err(status) => return Ok((Err(status), 0)),
            };
            let bytes = line.as_ref().map_or(0, Bytes::len);
            Ok((Ok((line, position, encoder)), bytes))
        };
        let (line, position, encoder) = self.in_turn(read).await??;
        (self.position, self.encoder) = (position, encoder);
        Ok(line)
    }
}

/// Advances `position` past the next change that concerns a watch, and returns its event. Returns
/// `None` if there is none among the next few. The client knows all changes up to the log index `after`.
fn find_change(
    cache: &WatchCache,
    wanted: &ObjectSelection,
    position: &mut u64,
    after: u64,
) -> Result<Option<(WatchEventType, Arc<CachedObject>)>, Status> {
    for _ in 0..MAX_CHANGES_PER_TURN {
        let found = cache.read(|state| -> Result<_, u64> {
            let changes = state.changes(*position, wanted.kind.kind, &wanted.namespace);
            let next = changes.ok_or(state.since())?.next();
            *position = next.map_or(state.end(), |(at, _)| at + 1);
            Ok(next.map(|(_, change)| Arc::clone(change)))
        });
        let Some(change) = found.map_err(Status::internal)?.map_err(slow_client_status)? else {
            break;
        };
        let matches = |object: &Option<Arc<CachedObject>>| {
            object.as_ref().is_some_and(|it| wanted.matches(it.outline()))
        };
        if change.newest_index <= after {
            continue;
        }
        let (event, object) = match (matches(&change.before), matches(&change.after)) {
            (false, true) => (WatchEventType::Added, change.after.as_ref()),
            (true, true) => (WatchEventType::Modified, change.after.as_ref()),
            (true, false) => (WatchEventType::Deleted, change.deleted_object()),
            (false, false) => continue,
        };
        return Ok(object.map(|object| (event, object.clone())));
    }
    Ok(None)
}

/// Serialises the events of one watch.
#[derive(Clone)]
struct EventEncoder {
    kind: &'static ResourceKind,
    format: ResponseFormat,
    writer: WatchEventWriter,
    /// True until the first event is sent. In table format, the first event must include the column
    /// definitions.
    is_first: bool,
}

impl EventEncoder {
    fn encode(&mut self, event: WatchEventType, object: &CachedObject) -> Bytes {
        let (kind, writer) = (self.kind, &mut self.writer);
        let mut write =
            || line(&writer.change(event, &to_api_version(kind, &object.value()), current_time()));
        if std::mem::take(&mut self.is_first) && matches!(self.format, ResponseFormat::Table(_)) {
            return write();
        }
        object.event_text((event, kind.version, self.format), write)
    }
}

/// Returns the status 410 for a client that reads too slowly. The client must list the objects
/// again, because the watch cache only has the changes after the log index `since`.
fn slow_client_status(since: u64) -> Status {
    let missed =
        "some changes are no longer available, because the client has read them too slowly";
    Status::expired(missed, ResourceVersion::complete(since))
}

fn line(event: &serde_json::Value) -> Bytes {
    let mut text = event.to_string();
    text.push('\n');
    // The watch cache keeps the text, and does not count its spare capacity.
    text.shrink_to_fit();
    text.into()
}

/// Handles a `watch` request.
pub async fn handle_watch(
    mut call: KubernetesCall,
    wanted: ObjectSelection,
    format: ResponseFormat,
) -> Result<Response> {
    call.refresh().await?;
    let web_socket = match call.is_web_socket() {
        true => Some(upgrade(&mut call).await?),
        false => None,
    };
    let watcher = match Watcher::open(&call, wanted, format).await {
        Ok(watcher) => Ok(watcher),
        // Clients expect this error as an event in the stream, and not as a response.
        Err(KubernetesError::Status(status)) if status.code == 410 => {
            Err(line(&WatchEventWriter::error(&status)))
        }
        Err(refused) => return Err(refused),
    };
    if let Some(upgrade) = web_socket {
        let (caller, trust) = (call.context.caller.clone(), call.state.api.node.trust());
        let stall = call.state.api.limits.stall_timeout;
        return Ok(upgrade.on_upgrade(move |socket| async move {
            tokio::select! {
                () = serve_web_socket(socket, watcher, stall) => {}
                () = wait_until_invalid(caller, trust) => {}
            }
        }));
    }
    let body = match watcher {
        Ok(watcher) => {
            let (sender, lines) = mpsc::channel(1);
            call.state.tasks.spawn(send_events(
                watcher,
                sender,
                call.state.api.limits.stall_timeout,
            ));
            // From here on, the body of the response charges the line.
            Body::from_stream(
                ReceiverStream::new(lines).map(|(line, _)| Ok::<_, axum::Error>(line)),
            )
        }
        Err(last) => Body::from(last),
    };
    let mut response = content(StatusCode::OK, "application/json", body);
    response
        .extensions_mut()
        .insert(StreamErrorFormat(|_| line(&WatchEventWriter::error(&Status::unauthorized()))));
    // Tells proxies such as nginx not to buffer the stream.
    response.headers_mut().insert("x-accel-buffering", header::HeaderValue::from_static("no"));
    Ok(response)
}

/// Sends the watch events to a client. Stops if the client reads nothing for the duration `stall`,
/// so that it does not occupy memory forever.
async fn send_events(mut watcher: Watcher, lines: mpsc::Sender<ChargedLine>, stall: Duration) {
    loop {
        let line = tokio::select! {
            line = watcher.next() => line,
            () = lines.closed() => None,
        };
        let Some(line) = line else { return };
        if !matches!(tokio::time::timeout(stall, lines.send(line)).await, Ok(Ok(()))) {
            return;
        }
    }
}

async fn upgrade(call: &mut KubernetesCall) -> Result<WebSocketUpgrade> {
    let upgrade = WebSocketUpgrade::from_request_parts(&mut call.parts, &()).await;
    let upgrade = upgrade.map_err(|error| Status::bad_request(error.body_text()))?;
    // The response must not contain the subprotocol with the client's token.
    let offered = call.parts.headers.get(header::SEC_WEBSOCKET_PROTOCOL);
    let offered = offered.and_then(|value| value.to_str().ok()).unwrap_or_default();
    let others =
        offered.split(',').map(str::trim).filter(|it| !it.starts_with(TOKEN_PROTOCOL_PREFIX));
    let others: Vec<String> = others.filter(|it| !it.is_empty()).map(str::to_owned).collect();
    Ok(upgrade
        .protocols(others)
        .read_buffer_size(MAX_CLIENT_MESSAGE_BYTES)
        .max_frame_size(MAX_CLIENT_MESSAGE_BYTES)
        .max_message_size(MAX_CLIENT_MESSAGE_BYTES))
}

/// Sends the watch events through a WebSocket, one event per message. Ignores everything that the
/// client sends, except the end of the connection.
async fn serve_web_socket(mut socket: WebSocket, watcher: Result<Watcher, Bytes>, stall: Duration) {
    let frame = |line: Bytes| {
        let text = Utf8Bytes::try_from(line.slice(..line.len().saturating_sub(1)));
        Message::Text(text.unwrap_or_default())
    };
    let mut watcher = match watcher {
        Ok(watcher) => watcher,
        Err(last) => {
            let _ = socket.send(frame(last)).await;
            let _ = socket.send(Message::Close(None)).await;
            return;
        }
    };
    loop {
        tokio::select! {
            line = watcher.next() => {
                let Some((line, _charge)) = line else { break };
                let line = watcher.reserve_send_buffer(line);
                let sent = tokio::time::timeout(stall, socket.send(frame(line))).await;
                if !matches!(sent, Ok(Ok(()))) {
                    return;
                }
            }
            () = wait_until_closed(&mut socket) => return,
        }
    }
    let _ = socket.send(Message::Close(None)).await;
}

async fn wait_until_closed(socket: &mut WebSocket) {
    while !matches!(socket.recv().await, Some(Ok(Message::Close(_)) | Err(_)) | None) {}
}

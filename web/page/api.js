// Client for the coordinator's HTTP API: requests with timeouts and retries, and event streams that reconnect.

import { createStore } from './base.js';

/** @typedef {import('api').components['schemas']} Schemas */
/** @typedef {Schemas['Run']} Run */
/** @typedef {{ kind: string, time: string, seq: number, runId?: string } & Record<string, any>} RunEvent */

/** Default timeout of a request, including all retries, in milliseconds. */
const REQUEST_TIMEOUT = 10_000;
/**
 * Maximum number of attempts for a GET request. Browsers abort all connections when a network interface changes, which
 * happens whenever a container starts or stops on the user's machine.
 */
const MAX_ATTEMPTS = 4;
/** Delay before a failed request is retried, in milliseconds. */
const RETRY_DELAY = 150;
/**
 * A stream counts as lost after this many milliseconds without data. The server sends a keep-alive every 15 seconds.
 */
const STREAM_IDLE_TIMEOUT = 35_000;
/** Time after which a hidden tab closes its stream, in milliseconds. */
const HIDDEN_GRACE_PERIOD = 10_000;
/** Polling interval for tabs that must not keep a connection open, in milliseconds. */
export const POLL_INTERVAL = 2000;
/** The options of a request during which the cluster contacts the server of a repository. */
export const SERVER_REQUEST = { headers: { 'request-timeout': '60s' }, timeout: 65_000 };
const IDLE_TIMEOUT_CODE = 'page/silent';
/** Initial delay before an event stream reconnects, in milliseconds. It doubles after each failure. */
const MIN_BACKOFF = 500;
const MAX_BACKOFF = 15_000;

/** A failed API request. `status` is the HTTP status, or 0 for a network error, a timeout or an error in a stream. */
export class ApiError extends Error {
  /** @param {number} status @param {{ code?: string, message?: string, hint?: string, details?: { field?: string }[] }} details */
  constructor(status, details) {
    super(details.message || `the server responded with status ${status}`);
    this.status = status;
    this.code = details.code ?? '';
    this.hint = details.hint ?? '';
    this.field = details.details?.[0]?.field ?? '';
  }
}

/** Whether the user must sign in, because the session has ended or a request was rejected with status 401. */
export const isSignedOut = createStore(false);

/** @typedef {{ state: 'none' | 'live' | 'over' } | { state: 'lost', since: number, retryAt: number, reason: string }} Connection */
/**
 * The connection state of the page's event stream.
 * @type {ReturnType<typeof createStore<Connection>>}
 */
export const connection = createStore(/** @type {Connection} */ ({ state: 'none' }));

/**
 * Converts any exception from a request into an `ApiError`.
 * @param {unknown} error
 * @returns {ApiError}
 */
export function toApiError(error) {
  if (error instanceof ApiError) return error;
  const name = error instanceof Error ? error.name : '';
  if (name === 'TimeoutError') return new ApiError(0, { message: 'the request timed out', code: 'page/late' });
  return new ApiError(0, { message: 'the server cannot be reached', code: 'page/unreachable' });
}

/**
 * The number of sign-ins in this tab. It is used to ignore 401 responses to requests from before the latest sign-in.
 */
let signInCount = 0;

/**
 * Converts an error response into an `ApiError`. Status 401 also switches to the sign-in page.
 * @param {Response} response
 * @param {number} signInCountAtStart the value of `signInCount` when the request was sent
 */
async function readErrorResponse(response, signInCountAtStart) {
  if (response.status === 401 && signInCountAtStart === signInCount) isSignedOut.set(true);
  const details = await response.json().catch(() => ({}));
  return new ApiError(response.status, details);
}

/**
 * @param {string} path
 * @param {{ method?: string, body?: object, headers?: Record<string, string>, signal?: AbortSignal, timeout?: number, priority?: RequestPriority, attempts?: number }} [options]
 * @returns {Promise<Response>}
 */
export async function request(path, { method = 'GET', body, headers = {}, signal, timeout = REQUEST_TIMEOUT, priority, attempts = method === 'GET' ? MAX_ATTEMPTS : 1 } = {}) {
  const signInCountAtStart = signInCount;
  const deadline = AbortSignal.timeout(timeout);
  const jsonOptions = body && { body: JSON.stringify(body), headers: { 'content-type': 'application/json', ...headers } };
  const options = { method, headers, priority, ...jsonOptions, signal: signal ? AbortSignal.any([signal, deadline]) : deadline };
  for (;; attempts -= 1) {
    try {
      const response = await fetch(path, options);
      if (!response.ok) throw await readErrorResponse(response, signInCountAtStart);
      return response;
    } catch (error) {
      if (error instanceof ApiError) throw error;
      if (signal?.aborted) throw error;
      if (attempts <= 1 || deadline.aborted) throw toApiError(error);
      await sleep(RETRY_DELAY, deadline);
    }
  }
}

/** @param {string} path @param {{ signal?: AbortSignal, timeout?: number, priority?: RequestPriority }} [options] @returns {Promise<any>} */
export const get = async (path, options) => (await request(path, options)).json();

/**
 * Pending and briefly cached responses of `getShared`, by path.
 * @type {Map<string, Promise<any>>}
 */
const sharedResponses = new Map();
/**
 * Sends a GET request, or shares the response of an identical request that is already in progress.
 * @param {string} path
 * @param {number} [cacheMs] how long the response is reused after it arrives, in milliseconds
 * @returns {Promise<any>}
 */
export function getShared(path, cacheMs = 0) {
  const forget = () => void (cacheMs ? setTimeout(() => sharedResponses.delete(path), cacheMs) : sharedResponses.delete(path));
  const response = sharedResponses.get(path) ?? get(path).finally(forget);
  sharedResponses.set(path, response);
  return response;
}

/** @param {string} path @param {object} [body] @param {Record<string, string>} [headers] @returns {Promise<any>} */
export const post = async (path, body = {}, headers = {}) => (await request(path, { method: 'POST', body, headers })).json();

/**
 * Exchanges an API token for a session cookie and returns the user. Retrying is safe, because it only creates another
 * session.
 * @param {string} token
 */
export async function signIn(token) {
  const response = await request('/v1/session', { method: 'POST', body: {}, headers: { authorization: `Bearer ${token}` }, attempts: MAX_ATTEMPTS });
  const user = await response.json();
  signInCount += 1;
  sharedResponses.clear();
  return user;
}

/**
 * Builds a query string such as `?a=1&b=2`. Values that are undefined, empty or false are omitted.
 * @param {Record<string, string | number | boolean | undefined>} values
 */
export function buildQuery(values) {
  const pairs = Object.entries(values).filter(([, value]) => value !== undefined && value !== '' && value !== false);
  return pairs.length ? `?${new URLSearchParams(pairs.map(([name, value]) => [name, String(value)]))}` : '';
}

/**
 * Waits for `ms` milliseconds, or until the signal is aborted.
 * @param {number} ms
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export const sleep = (ms, signal) => new Promise((resolve) => {
  const timer = setTimeout(resolve, ms);
  signal.addEventListener('abort', () => { clearTimeout(timer); resolve(); }, { once: true });
});

/** Whether the tab is visible, or has been hidden for less than `HIDDEN_GRACE_PERIOD`. */
export const isTabVisible = createStore(document.visibilityState === 'visible');
/** @type {ReturnType<typeof setTimeout> | undefined} */
let hiddenTimer;
document.addEventListener('visibilitychange', () => {
  clearTimeout(hiddenTimer);
  if (document.visibilityState === 'visible') isTabVisible.set(true);
  else hiddenTimer = setTimeout(() => isTabVisible.set(false), HIDDEN_GRACE_PERIOD);
});

/**
 * Without HTTP/2, all tabs of a browser share six connections per server. Therefore, only the most recently focused tab
 * holds the lease to keep connections open, and the other tabs poll.
 */
let connectionLease = new AbortController();
/** Returns a signal that is aborted when this tab must close its long-lived connections. */
export const connectionLeaseSignal = () => connectionLease.signal;
const [navigationTiming] = /** @type {PerformanceNavigationTiming[]} */ (performance.getEntriesByType('navigation'));
if (navigationTiming?.nextHopProtocol !== 'h2') {
  const tabs = new BroadcastChannel('tenon');
  tabs.onmessage = () => connectionLease.abort();
  const acquireLease = () => {
    if (document.visibilityState !== 'visible') return;
    if (connectionLease.signal.aborted) connectionLease = new AbortController();
    tabs.postMessage('');
  };
  for (const eventName of ['focus', 'visibilitychange']) addEventListener(eventName, acquireLease);
  acquireLease();
}

/** @type {AbortController | undefined} */
let backoffController;
/** Skips the remaining backoff and reconnects the event stream immediately. */
export const reconnectNow = () => backoffController?.abort();

/**
 * Subscribes to an event stream and reconnects after failures. The subscription lasts until the stream ends or the
 * returned function is called.
 * @param {string} path the path of the stream, including its filters
 * @param {number} since
 * @param {(events: RunEvent[]) => void} onEvents
 */
export function subscribeToEvents(path, since, onEvents) {
  const controller = new AbortController();
  const cursor = { seq: since, wasLive: true, isOver: false };
  const loop = async () => {
    let backoff = MIN_BACKOFF;
    while (!controller.signal.aborted) {
      if (!isTabVisible.get()) {
        await waitUntilVisible(controller.signal);
        continue;
      }
      const end = await readStream(path, cursor, onEvents, controller.signal);
      if (controller.signal.aborted) return;
      if (end === 'over') return connection.set({ state: 'over' });
      if (end === 'released') continue;
      if (end === 'poll') {
        await sleep(POLL_INTERVAL, controller.signal);
        continue;
      }
      if (end instanceof ApiError && [401, 403, 404, 410].includes(end.status)) return connection.set({ state: 'none' });
      if (cursor.wasLive) {
        cursor.wasLive = false;
        backoff = MIN_BACKOFF;
        // Reconnect once without showing the banner, because most interruptions are brief.
        if (end.code !== IDLE_TIMEOUT_CODE) {
          await sleep(RETRY_DELAY, controller.signal);
          continue;
        }
      }
      const last = connection.get();
      const lostSince = last.state === 'lost' ? last.since : Date.now();
      connection.set({ state: 'lost', since: lostSince, retryAt: Date.now() + backoff, reason: end.message });
      backoffController = new AbortController();
      await sleep(backoff, AbortSignal.any([backoffController.signal, controller.signal]));
      backoff = Math.min(2 * backoff, MAX_BACKOFF);
    }
  };
  loop();
  return () => {
    controller.abort();
    connection.set({ state: 'none' });
  };
}

/** @param {AbortSignal} signal @returns {Promise<void>} */
const waitUntilVisible = (signal) => new Promise((resolve) => {
  const unwatch = isTabVisible.watch((isVisible) => isVisible && end());
  const end = () => { unwatch(); resolve(); };
  signal.addEventListener('abort', end, { once: true });
});

/**
 * Reads events from one connection until it closes. Returns `over` if the stream is complete, `released` if the tab had
 * to give up the connection, `poll` if the caller must poll again later, or the error.
 * @param {string} path
 * @param {{ seq: number, wasLive: boolean, isOver: boolean }} cursor
 * @param {(events: RunEvent[]) => void} onEvents
 * @param {AbortSignal} signal
 * @returns {Promise<'over' | 'released' | 'poll' | ApiError>}
 */
async function readStream(path, cursor, onEvents, signal) {
  const [idle, released] = [new AbortController(), new AbortController()];
  let idleTimer = setTimeout(() => idle.abort(), STREAM_IDLE_TIMEOUT);
  const unwatch = isTabVisible.watch((isVisible) => isVisible || released.abort());
  const lease = connectionLeaseSignal();
  const keepsOpen = !lease.aborted;
  const signInCountAtStart = signInCount;
  if (keepsOpen) lease.addEventListener('abort', () => released.abort(), { signal: released.signal });
  try {
    const url = `${path}${path.includes('?') ? '&' : '?'}since=${cursor.seq}&follow=${keepsOpen}`;
    const response = await fetch(url, {
      headers: { accept: 'text/event-stream' }, signal: AbortSignal.any([signal, idle.signal, released.signal]),
    });
    if (!response.ok || !response.body) return await readErrorResponse(response, signInCountAtStart);
    connection.set({ state: 'live' });
    cursor.wasLive = true;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let buffer = '';
    for (;;) {
      const { done, value } = await reader.read();
      if (done) return new ApiError(0, { message: 'the server closed the connection' });
      clearTimeout(idleTimer);
      idleTimer = setTimeout(() => idle.abort(), STREAM_IDLE_TIMEOUT);
      const messages = (buffer + value).split('\n\n');
      buffer = messages.pop() ?? '';
      const { events, end } = parseMessages(messages);
      if (events.length) {
        const last = events[events.length - 1];
        cursor.seq = last.seq;
        cursor.isOver = last.kind === 'run-end' && path.startsWith('/v1/runs/');
        onEvents(events);
      }
      // The ID of a heartbeat is the position of a stream whose filter excludes the latest events.
      cursor.seq = Math.max(cursor.seq, Number(/^id: (\d+)$/m.exec(messages.at(-1) ?? '')?.[1] ?? 0));
      if (end instanceof ApiError) return end;
      if (!end) continue;
      // The server has scanned all events up to `end.seq`, including those that did not match the filter.
      cursor.seq = Math.max(cursor.seq, end.seq ?? 0);
      return keepsOpen || cursor.isOver ? 'over' : 'poll';
    }
  } catch {
    if (released.signal.aborted) return 'released';
    if (idle.signal.aborted) return new ApiError(0, { message: 'the server has not sent any data for 35 s', code: IDLE_TIMEOUT_CODE });
    return new ApiError(0, { message: 'the server cannot be reached' });
  } finally {
    clearTimeout(idleTimer);
    unwatch();
    released.abort();
  }
}

/**
 * Parses Server-Sent Events messages into run events and an optional end marker or error.
 * @param {string[]} messages
 */
function parseMessages(messages) {
  /** @type {RunEvent[]} */
  const events = [];
  /** @type {{ seq?: number } | ApiError | undefined} */
  let end;
  for (const message of messages) {
    const data = message.slice(message.indexOf('data: ') + 6);
    if (message.startsWith('event: end')) end = JSON.parse(data);
    else if (message.startsWith('event: error')) end = new ApiError(0, JSON.parse(data));
    else if (message.includes('data: ')) events.push(JSON.parse(data));
  }
  return { events, end };
}

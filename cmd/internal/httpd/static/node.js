// This module talks to the node, which is the moldtape process that serves the page. It follows the node's
// status through an event stream, and loads all other answers for the views. Each answer causes a redraw.

/** @import * as api from '../api.d.ts' */

// After this time without a status, the page connects again. It must exceed maxEventAge in console.go.
const silenceMillis = 8000;
const retryMillis = 1000;
const reloadAfterErrorMillis = 2000;
const requestTimeoutMillis = 30000;
const keptRates = 60; // for each curve in node.rates

/**
 * Data that may grow is loaded again at this age, in milliseconds. The age is checked at each redraw, which a status
 * causes at most once a second. So a value just below 2 s reloads at every second status.
 */
export const liveMaxAge = 1900;

export const node = {
  /** @type {api.Status | null} the last status, which stays on the page while the connection is interrupted */
  status: null,
  /** when the status has arrived, in milliseconds since 1970 */
  received: 0,
  isCurrent: false,
  /** why the status is not current */
  problem: '',
  /** @type {Map<string, number[]>} messages per second at the last events, by "CHANNEL" and by "CHANNEL LINE" */
  rates: new Map(),
};

export function redraw() {
  dispatchEvent(new Event('redraw'));
}

/**
 * Parses JSON, but keeps sequence numbers as text, because a JavaScript number is exact only up to 2^53.
 * @type {(text: string) => unknown}
 */
export const parse = text => JSON.parse(text.replace(/([_"]seq"|"never_recorded"):\s*(\d+)/g, '$1:"$2"'));

/** @type {EventSource | undefined} */
let stream;

/** @type {number | undefined} It waits either for the next event, or for the next attempt to connect. */
let timer;

/** Opens the event stream. A hidden tab only closes it, because a browser allows only six connections to a host. */
export function connect() {
  stream?.close();
  clearTimeout(timer);
  node.isCurrent = false;
  if (document.hidden) {
    redraw();
    return;
  }
  stream = new EventSource('events');
  stream.onmessage = event => receiveStatus(/** @type {api.Status} */ (parse(event.data)));
  stream.addEventListener('problem', event => {
    expectEvent();
    showProblem(`The node cannot report its status: ${parse(event.data)}`);
  });
  // A browser does not retry after an answer such as 503, so the page does.
  stream.onerror = () => reconnectLater('The node has stopped, cannot be reached, or has too many viewers');
  expectEvent();
}

function expectEvent() {
  clearTimeout(timer);
  timer = setTimeout(() => reconnectLater('The node has stopped sending its status'), silenceMillis);
}

/** @param {string} problem */
function reconnectLater(problem) {
  stream?.close();
  clearTimeout(timer);
  timer = setTimeout(connect, retryMillis);
  showProblem(problem);
}

/** @param {string} problem */
function showProblem(problem) {
  node.isCurrent = false;
  node.problem = problem;
  redraw();
}

/** @param {api.Status} status */
function receiveStatus(status) {
  expectEvent();
  if (status.role === 'capture') updateRates(node.status, status);
  node.status = status;
  node.received = Date.now();
  node.isCurrent = true;
  node.problem = '';
  redraw();
}

/**
 * Adds the rates between two statuses. After a restart of the node or a long pause, the history begins again.
 * @param {api.Status | null} before
 * @param {api.CaptureStatus} status
 */
function updateRates(before, status) {
  const isSameProcess = before?.role === 'capture' && before.started === status.started;
  const elapsed = isSameProcess ? Date.parse(status.time) - Date.parse(before.time) : 0;
  if (!isSameProcess || elapsed > silenceMillis) {
    node.rates.clear();
    return;
  }
  if (elapsed <= 0) return;
  const earlier = messageCounts(before);
  for (const [key, messages] of messageCounts(status)) {
    const added = Math.max(0, messages - (earlier.get(key) ?? messages));
    const history = node.rates.get(key) ?? [];
    node.rates.set(key, [...history, added / (elapsed / 1000)].slice(-keptRates));
  }
}

/** @param {api.CaptureStatus} status */
function messageCounts(status) {
  /** @type {Map<string, number>} with the keys of node.rates */
  const counts = new Map();
  for (const {channel, messages, lines} of status.channels) {
    counts.set(channel, messages);
    for (const line of lines) counts.set(`${channel} ${line.line}`, line.messages);
  }
  return counts;
}

/**
 * The result of a request has either data or an error. The HTTP status is missing if the node has not refused it,
 * for example after a timeout.
 * @template T
 * @typedef {{data?: T, error?: string, httpStatus?: number}} Result
 */

/**
 * Sends one request, and never throws. The caller states the type of the JSON; nothing checks it at run time.
 * @template T
 * @param {string} url
 * @returns {Promise<Result<T>>}
 */
export async function request(url, method = 'GET') {
  try {
    const answer = await fetch(url, {method, signal: AbortSignal.timeout(requestTimeoutMillis)});
    const text = await answer.text();
    if (answer.ok) return {data: /** @type {T} */ (parse(text))};
    return {error: text.trim() || `the node has answered with status ${answer.status}`, httpStatus: answer.status};
  } catch (error) {
    return {error: error instanceof Error ? error.message : String(error)};
  }
}

/**
 * The last result of a loader. It may belong to an earlier URL, so a view compares `url` with the one that it wants.
 * @template T
 * @typedef {Result<T> & {url?: string, reloadAt?: number}} Loaded
 */

/**
 * @template T
 * @typedef {(url: string, maxAgeMillis: number) => Loaded<T>} Loader
 */

/**
 * A view cannot wait for an answer. So a loader returns its last result at once, and requests a newer one
 * if the URL has changed or the result is too old. Only one of its requests is open at a time.
 * @template T
 * @returns {Loader<T>}
 */
export function loader() {
  /** @type {Loaded<T>} */
  let last = {};
  let requestedAt = 0;
  let isLoading = false;

  /** @param {string} url */
  async function load(url) {
    isLoading = true;
    requestedAt = performance.now();
    /** @type {Result<T>} */
    const result = await request(url);
    last = {...result, url};
    isLoading = false;
    redraw();
  }

  return (url, maxAgeMillis) => {
    const isOld = performance.now() - requestedAt > (last.error ? reloadAfterErrorMillis : maxAgeMillis);
    const isDue = url !== last.url || isOld;
    if (isDue && !isLoading && node.isCurrent) load(url);
    return last;
  };
}

/**
 * @template T
 * @typedef {(url: string) => Loaded<T>} CostlyLoader
 */

/**
 * Is like loader, for answers for which the node must read messages. It repeats a request only after `reloadAt`,
 * a time of performance.now. It sets that time if the node was busy or unreachable, and a view may set it too.
 * @template T
 * @returns {CostlyLoader<T>}
 */
export function costlyLoader() {
  /** @type {Loaded<T>} */
  let last = {};
  let isLoading = false;

  /** @param {string} url */
  async function load(url) {
    isLoading = true;
    /** @type {Result<T>} */
    const {data, error, httpStatus} = await request(url);
    last = {url, data, error: error?.replace(/; try again$/, '')};
    const isTemporary = error && (httpStatus === 503 || !httpStatus);
    if (isTemporary) {
      last.reloadAt = performance.now() + retryMillis;
      setTimeout(redraw, retryMillis + 1); // The view then calls the loader, just after reloadAt.
    }
    isLoading = false;
    redraw();
  }

  return url => {
    const isDue = url !== last.url || performance.now() > (last.reloadAt ?? Infinity);
    if (isDue && !isLoading) load(url);
    return last;
  };
}

// This module holds what the page knows of the node, and the place in the URL.

const silenceLimit = 8000, retryAfter = 1000, requestLimit = 30000; // in milliseconds
const historyLength = 60;

export const node = {
  status: null, // the last answer of /status
  received: 0, // when it arrived
  live: false, // The status is current.
  problem: '', // why it is not
  rates: new Map(), // messages per second at the last events, by channel and by "channel line"
};

export const redraw = () => dispatchEvent(new Event('redraw'));

// place returns the view, the recording, and what the view adds. href returns a link to such a place.
export const place = () => Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
export const href = to => '#' + new URLSearchParams(Object.entries(to).filter(([, value]) => value));
export const go = to => { location.hash = href(to); };

// replace is go without an entry in the history.
export const replace = to => location.replace(href(to));

// leadsTo returns the attributes of a row that is a link as a whole.
export const leadsTo = target => ({class: 'action', onclick: () => {
  if (!getSelection().isCollapsed) return; // The user is copying from the row.
  go(target);
  scrollTo(0, 0);
}});

// parse keeps sequence numbers as text, because a JavaScript number is exact only up to 2^53.
export const parse = text => JSON.parse(text.replace(/([_"]seq"|"never_recorded"):\s*(\d+)/g, '$1:"$2"'));

let stream, timer;

// connect opens the event stream, unless the tab is hidden: a browser allows only six connections to a host.
export function connect() {
  stream?.close();
  clearTimeout(timer);
  node.live = false;
  if (document.hidden) return redraw();
  stream = new EventSource('events');
  stream.onmessage = event => receive(parse(event.data), '');
  stream.addEventListener('problem', event => receive(null, `The node cannot report its status: ${parse(event.data)}`));
  // A browser does not retry after an answer such as 503, so the page does.
  stream.onerror = () => disconnect('The node has stopped, cannot be reached, or has too many viewers');
  expectEvent();
}

function expectEvent() {
  clearTimeout(timer);
  timer = setTimeout(disconnect, silenceLimit, 'The node has stopped sending its status');
}

function disconnect(problem) {
  stream.close();
  receive(null, problem);
  clearTimeout(timer);
  timer = setTimeout(connect, retryAfter);
}

function receive(status, problem) {
  expectEvent();
  if (status?.role === 'capture') noteRates(node.status, status);
  Object.assign(node, {live: Boolean(status), problem}, status && {status, received: Date.now()});
  redraw();
}

function noteRates(before, status) {
  const counters = s => new Map(s.channels.flatMap(c =>
    [[c.channel, c.messages], ...c.lines.map(line => [`${c.channel} ${line.line}`, line.messages])]));
  const seconds = (new Date(status.time) - new Date(before?.time)) / 1000;
  if (before?.started !== status.started || seconds > silenceLimit / 1000) return node.rates.clear();
  if (seconds <= 0) return;
  const earlier = counters(before);
  for (const [key, messages] of counters(status)) {
    const rate = Math.max(0, messages - (earlier.get(key) ?? messages)) / seconds;
    node.rates.set(key, [...node.rates.get(key) ?? [], rate].slice(-historyLength));
  }
}

// request returns the JSON of an answer. It throws the text of a refusal, with the HTTP status as its cause.
export async function request(url, method = 'GET') {
  const answer = await fetch(url, {method, signal: AbortSignal.timeout(requestLimit)}), text = await answer.text();
  if (answer.ok) return parse(text);
  throw new Error(text.trim() || `the node has answered with status ${answer.status}`, {cause: answer.status});
}

// loader returns a function for views. It returns the last answer at once, and requests a newer one if the
// URL has changed or the answer is too old. Only one request is open at a time.
export function loader() {
  let last = {}, busy = false;
  return (url, maxAge) => {
    if (!busy && node.live && (url !== last.url || performance.now() - last.time > (last.error ? 2000 : maxAge))) {
      const time = performance.now();
      busy = true;
      request(url).then(data => ({data}), error => ({error: error.message})).then(result => {
        [last, busy] = [{...result, url, time}, false];
        redraw();
      });
    }
    return last;
  };
}

// lookLoader is like loader, but it repeats a request only if the node asks for that, because a look is costly.
export function lookLoader() {
  let last = {}, loading = false;
  return url => {
    const isDue = last.url !== url || last.again < performance.now();
    if (loading || !isDue) return last;
    loading = true;
    request(url).then(data => ({data}), ({message, cause: status}) => {
      const again = status === 503 || !status ? performance.now() + retryAfter : undefined;
      if (again) setTimeout(redraw, retryAfter + 1);
      return {error: message.replace(/; try again$/, ''), again};
    }).then(result => {
      last = {...result, url};
      loading = false;
      redraw();
    });
    return last;
  };
}

const loadArchive = loader();
let archiveURL = 'recordings';
export const archive = () => loadArchive(archiveURL, 1900);

// listAll adds the pruned and the older recordings to all views.
export function listAll() {
  archiveURL = 'recordings?all';
  redraw();
}

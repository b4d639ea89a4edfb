// This module draws the last known verdicts of a week: a total for each date, and a cell for each channel and date.
// The URL has the last date as "until", and the selection as "date" and "channel".
import {h, button, card, date, dateTime, empty, note, number, pill, sentence, sub} from './dom.js';
import {go, href, loader, node} from './node.js';
import {offer} from './commands.js';

const maxRoomy = 45; // More channels get small cells.
const load = loader();
const weekday = day => new Date(day).toUTCString().slice(0, 3);
const addDays = (day, n) => new Date(Date.parse(day) + n * 864e5).toISOString().slice(0, 10);
const byName = new Intl.Collator('en', {numeric: true}).compare;

// gridCard offers the week of the newest message, if that is an earlier one.
export function gridCard(here, newest) {
  const today = date(node.status.time ?? Date.now());
  const {data: answer, error} = load(`days?${new URLSearchParams({until: here.until ?? today})}`, 5000);
  const data = answer && {...answer, today, dates: answer.cells.filter(c => !c.channel), cells: cellsOf(answer)};
  if (!data) return card('Days', null, error ? note('bad', sentence(error)) : empty('The verdicts are loading.'));
  const until = data.dates.at(-1).date, show = day => go({view: 'archive', until: day !== data.today && day});
  const tools = [
    newest && date(newest) < data.dates[0].date && button('Newest recording', () => show(date(newest))),
    h('input', {type: 'date', value: until, 'aria-label': 'Last date', onchange: e => e.target.value >= '1970' && show(e.target.value)}),
    h('div.buttons', null, button('←', () => show(addDays(until, -7)), {'aria-label': 'The week before'}),
      button('→', () => show(addDays(until, 7)), {'aria-label': 'The week after'}))];
  if (!data.cells.length) return card('Days', tools, empty('No channel has recordings or trading hours in this week.'));
  return card('Days', tools,
    h('div.dates', null, data.dates.map(day => total(data, day, here))),
    blocks(data, here),
    h('p.readout.states', null, tally(data, data.cells).map(m => h('span', {title: m.text}, h('span.cell', {class: `${m.tone} ${m.state}`}), m.word))),
    data.is_bucket && h('p.hint', null, 'A bucket keeps no verdicts. The console of the recording node shows them.'),
    details(data, here));
}

// cellsOf leaves out the channels that had neither hours nor a recording in the week, such as removed ones.
function cellsOf({cells}) {
  const shown = new Set(cells.filter(c => c.hours || c.recordings).map(c => c.channel));
  return cells.filter(c => shown.has(c.channel));
}

// tally counts the cells of each state, in the order of the node.
const tally = ({states, meanings}, cells) =>
  states.map(state => ({...meanings[state], state, n: cells.filter(c => c.state === state).length})).filter(m => m.n);
const tallyOn = (data, day) => tally(data, data.cells.filter(c => c.date === day.date));

// selects returns the attributes of a link to the details. A second click closes them.
function selects({date, channel}, here) {
  const isChosen = date === here.date && channel === here.channel;
  return {href: href({view: 'archive', until: here.until, ...!isChosen && {date, channel}}), 'aria-current': isChosen ? 'true' : null};
}

function total(data, day, here) {
  const [worst, ...rest] = tallyOn(data, day), counted = m => `${number(m.n)}\u00a0${m.word}`;
  const name = {[data.today]: 'Today', [addDays(data.today, -1)]: 'Yesterday'}[day.date] ?? weekday(day.date);
  return h('a', {...selects(day, here), class: worst?.tone ?? 'idle'}, sub(`${name} ${day.date}`),
    h('strong', null, !worst ? '–' : rest.length ? counted(worst) : worst.word),
    sub(rest.length ? rest.map(counted).join(', ') : worst?.n > 1 && `all ${number(worst.n)} channels`));
}

// rowsOf puts the channels with the most urgent states first, and among those the ones with the later dates.
function rowsOf({cells, dates, states, meanings}) {
  const rows = new Map(cells.map(c => [c.channel, dates.map(() => null)]));
  for (const c of cells) rows.get(c.channel)[dates.findIndex(d => d.date === c.date)] = c;
  const last = states.length * dates.length;
  const rank = (c, i) => meanings[c?.state]?.verbs ? states.indexOf(c.state) * dates.length - i : last;
  return [...rows].map(([channel, week]) => ({channel, week, ranks: week.map(rank).sort((a, b) => a - b)}))
    .sort((a, b) => a.ranks.map((n, i) => n - b.ranks[i]).find(Boolean) ?? byName(a.channel, b.channel));
}

function blocks(data, here) {
  const rows = rowsOf(data), isRoomy = rows.length <= maxRoomy;
  const columns = Math.max(1, Math.floor((document.querySelector('main').clientWidth - 18) / (isRoomy ? 380 : 200)));
  const size = Math.max(7, Math.ceil(rows.length / columns));
  const cell = c => {
    const {tone, word} = data.meanings[c.state];
    return h('a.cell', {...selects(c, here), class: `${tone} ${c.state}`, title: `${c.channel}/${c.date}: ${word}`});
  };
  const row = ({channel, week}) => [h('span.name', {title: channel}, h('bdi', null, channel)), week.map(c => c ? cell(c) : h('span'))];
  return h('div.days', {class: isRoomy && 'roomy'}, Array.from({length: Math.ceil(rows.length / size)}, (_, i) => h('div', null,
    h('span'), data.dates.map(day => h('span.weekday', {title: day.date}, weekday(day.date).slice(0, isRoomy ? 2 : 1))),
    rows.slice(i * size, (i + 1) * size).map(row))));
}

// details describes the selected cell or date.
function details(data, here) {
  const chosen = [...data.dates, ...data.cells].find(c => c.date === here.date && c.channel === here.channel);
  const meaning = chosen && (data.meanings[chosen.state] ?? tallyOn(data, chosen)[0]);
  if (!meaning) return null;
  const open = recording => h('a', {href: href({view: 'day', recording, from: chosen.begin, to: chosen.end})}, `Open this day of ${recording}`);
  return h('div.day-details', {'aria-live': 'polite'},
    h('p', null, h('strong', null, `${chosen.channel ?? 'All channels'} on ${chosen.date}`), pill(meaning.tone, meaning.word),
      meaning.text, chosen.recordings?.map(open)),
    chosen.verified && h('p.hint', null, chosen.is_current && sentence(chosen.text), `The last check was at ${dateTime(chosen.verified)}. `,
      !chosen.is_current && 'The day was not over then, or its recordings or hours have changed.'),
    chosen.fault && note('bad', `That check has found a fault of the archive: ${chosen.fault}`),
    meaning.verbs?.map(verb => offer(verb, chosen.commands[verb])),
    meaning.verbs && h('p.hint', null, 'Run this on the host of the node, as the owner of the archive. A capture may keep running. ',
      meaning.verbs.includes('repair') && 'SOURCE is a request server, another node, or a copy of the archive.'));
}

// These types describe the JSON that the console receives. The modules in static/ use them in their JSDoc comments.
// Only the type check reads this file; it is neither embedded nor served.
//
// A type lists only the fields that the console reads, and names the Go type that defines their meaning.
// A field with omitempty or omitzero is optional here. If you change such a Go type, change this file too.

/** RFC 3339, with up to nine digits of a second. */
export type Time = string;

/** A sequence number. It is a number in the JSON, but `parse` in node.js keeps it as text. */
export type Seq = string;

/** Both ends are inclusive. */
export interface Range {
  first_seq: Seq;
  last_seq: Seq;
}

export type Tone = 'good' | 'warn' | 'bad' | 'idle';
export type Counts = Record<string, number>;

// /status and /events

export type Status = NodeStatus | ReplayStatus;
export type NodeStatus = CaptureStatus | RetransmitStatus;

/** httpd.Document */
interface Document {
  version: string;
  started: Time;
  time: Time;
  health: {severity: string; headline: string; problems: ProblemGroup[]; channels: ChannelHealth[]};
  disk?: Disk;
  upload?: {bucket: string; segments: number; bytes: number};
  requests?: Requests;
  streams?: Streams;
  live?: {clients: number; logins: number; refused: number; closed_slow: number};
  relay?: string;
  console?: Subject;
  omitted?: Omitted;
}

/** httpd.Subject. It is empty for an archive. */
export interface Subject {
  files?: string[];
  verdict?: string;
  summary?: string;
  faults?: string[];
}

export interface CaptureStatus extends Document {
  role: 'capture';
  channels: CapturedChannel[];
}

export interface RetransmitStatus extends Document {
  role: 'retransmit';
  channels: ServedChannel[] | null;
}

/** health.Group */
export interface ProblemGroup {
  kind: string;
  severity: string;
  title: string;
  headline: string;
  advice: string;
  cases: Problem[];
}

/** health.Problem */
export interface Problem {
  kind: string;
  channel?: string;
  line?: string;
  cause?: string;
  recording?: string;
  date?: string;
  since?: Time;
  text: string;
}

/** health.Tile */
export interface ChannelHealth {
  channel: string;
  feed?: string;
  severity: string;
  word: string;
  lost?: number;
}

/** store.Space */
export interface Disk {
  free_bytes: number;
  size_bytes: number;
  reserve_bytes: number;
}

/** httpd.Omitted */
export interface Omitted {
  pruned: number;
  older: number;
  flawed: number;
}

/** retransmit.Report */
export interface Requests {
  received: number;
  answered: number;
  messages: number;
  bytes: number;
  clients: number;
  refused: Counts;
  top_clients: Client[];
}

/** retransmit.ClientStatus. The range is that of the last request. */
export interface Client extends Range {
  client: string;
  server: string;
  allowed: boolean;
  received: number;
  answered: number;
  bytes: number;
  refused: Counts | null;
  last: Time;
  session: string | null;
}

/** retransmit.StreamReport */
export interface Streams {
  readers: number;
  messages: number;
  states: Counts | null;
  list: {addr: string; session: string; state: string; next_seq: Seq; lag: number}[];
}

/** capture.Status */
export interface CapturedChannel {
  channel: string;
  feed: {name: string};
  rate_per_second: {messages: number; bytes: number};
  open?: {gaps: number; messages: number; ranges: Range[]};
  recovering: (Range & {session: string; peer: string; messages: number})[];
  lines: CapturedLine[];
  sessions: CapturedSession[];
  messages: number;
  messages_repaired: number;
  naks_sent: number;
  kernel_dropped: number;
  queue_dropped: number;
  malformed: number;
  implausible: number;
  conflicts: number;
  strays: number;
  wrong_session: number;
}

/** capture.LineStatus */
export interface CapturedLine {
  line: string;
  addr: string;
  state?: string;
  last_packet?: Time;
  messages: number;
  repeated: number;
  lost: number;
  compared: number;
  first: number;
  skew_seconds: {count: number; p50: number};
}

/** The fields that a captured and a served recording share. */
export interface Session {
  session: string;
  take: number;
  state: string;
  first_seq: Seq;
  durable_seq: Seq;
}

/** capture.SessionStatus */
export interface CapturedSession extends Session {
  channel: string;
  lag_seconds: number;
}

/** retransmit.ServedChannel */
export interface ServedChannel {
  channel: string;
  sessions: ServedSession[];
}

/** retransmit.ServedSession */
export interface ServedSession extends Session {
  verdict: string;
  messages: number;
  holes: number;
  open_gaps?: number;
  last_time: Time | null;
  fault?: string;
}

/** See replay/remote_status.go. The commands of a replay answer with it too. */
export interface ReplayStatus {
  role: 'replay';
  state: string;
  loop: number;
  loops: number;
  position: Time | null;
  start_time: Time;
  end_time: Time;
  percent: number;
  pace: 'speed' | 'rate' | 'max';
  rate_unit?: 'messages' | 'packets' | 'bits';
  speed: number;
  late: boolean;
  late_seconds: number;
  late_max_seconds: number;
  packets: number;
  messages: number;
  sessions: ReplayedSession[];
  impaired?: ImpairedLine[];
}

/** replay.SessionStatus */
export interface ReplayedSession {
  session: string;
  as_session: string;
  state: string;
  lines: string[];
  first_seq: Seq;
  next_seq: Seq;
  end_seq: Seq;
}

/** replay.LineReport */
export interface ImpairedLine {
  session: string;
  line: string;
  impairment: string;
  packets: number;
  lost: number;
  duplicated: number;
  reordered: number;
  delayed: number;
}

// /recordings, /audit and /days

/** See console.recordings in archive.go. */
export interface Archive {
  archive: string;
  recordings: Recording[];
  omitted: Omitted;
  tally: {verdicts: Counts; newest: Record<string, string>};
  disk: Disk | null;
  forecast: Forecast;
  evidence: Statements;
}

/** store.Info, and what console.recordings adds. */
export interface Recording {
  name: string;
  channel: string;
  feed: string;
  state: string;
  verdict: string;
  tone: Tone;
  findings: string[];
  fault?: string;
  messages: number;
  missing: number;
  awaited: number;
  bytes_disk: number;
  first_time: Time | null;
  last_time: Time | null;
  holds?: {reason: string; time: Time}[];
  evidence?: {statement: number; signed: Time; stamped?: Time; unlisted: number};
  line_copy?: boolean;
  stranger?: boolean;
}

/** report.Forecast */
export interface Forecast {
  text: string;
  bytes_per_day: number;
  bytes_local: number;
  seconds_until_full: number | null;
  is_full: boolean;
  is_full_soon: boolean;
}

/** httpd.statements */
export interface Statements {
  statements: number;
  signed?: Time;
  stamped?: Time;
  signed_overdue: boolean;
  stamped_overdue: boolean;
  problem?: string;
  unchecked?: string;
}

/** See store/report/audit.go. */
export interface Audit {
  entries: AuditEntry[];
  lines: number;
  breaks: {line: number; problem: string; acknowledged: boolean}[];
  checked: Time;
}

/** store.AuditEntry */
export interface AuditEntry extends Partial<Range> {
  time: Time;
  event: string;
  session?: string;
  file?: string;
  by?: string;
  reason?: string;
}

/** httpd.daysAnswer */
export interface Days {
  cells: Cell[];
  states: string[];
  meanings: Record<string, Meaning>;
  is_bucket: boolean;
}

/** hours.Day */
export interface Day {
  date: string;
  begin: Time;
  end: Time;
}

/** httpd.gridCell. Without a channel, it stands for the whole date. */
export interface Cell extends Day {
  channel?: string;
  hours?: string;
  state: string;
  text: string;
  recordings?: string[];
  verified?: Time;
  is_current?: boolean;
  fault?: string;
  commands: Record<string, string>;
}

/** httpd.meaning */
export interface Meaning {
  word: string;
  tone: Tone;
  text: string;
  verbs: string[] | null;
}

// /timeline and /moment

/** httpd.timelineAnswer. The four lists of numbers have one entry for each step. */
export interface Timeline {
  recording: string;
  first_time: Time | null;
  last_time: Time | null;
  from: Time;
  step_seconds: number;
  messages: number[];
  peak: number[];
  repaired: number[];
  missing: number[];
  events: Event[];
  omitted_events: number;
  fault?: string;
  lines: Lines;
  commands: Commands;
  days: Day[];
  doubts: Doubt[];
}

/** httpd.doubtPlace */
export interface Doubt {
  seq: Seq;
  time: Time | null;
  text: string;
}

/** report.Event */
export interface Event extends Range {
  kind: 'hole' | 'repair' | 'restart' | 'pruned';
  from: Time;
  to: Time;
  detail: string;
  awaited?: boolean;
}

/** moment.Commands */
export interface Commands {
  pcap: string;
  replay: string;
}

/** report.Lines */
export interface Lines {
  from: Time;
  step_seconds: number;
  lines: Line[];
  late: LateSpan[];
  omitted_late: number;
  fault?: string;
}

/** report.LineSeries */
export interface Line {
  line: string;
  group: string;
  state: string;
  total: LineStep;
  steps: LineStep[];
}

/** report.LineStep */
export interface LineStep {
  packets: number;
  first: number;
  lost: number;
  lag?: Spread;
  latency?: Spread;
  late?: boolean;
}

/** report.LateSpan */
export interface LateSpan {
  line: string;
  from: Time;
  to: Time;
  lag: Spread;
}

/** report.Spread */
export interface Spread {
  median_seconds: number;
  max_seconds: number;
}

/** httpd.momentAnswer */
export interface Moment {
  at: Time;
  from: Time;
  to: Time;
  symbol?: string;
  stored: number;
  missing: number;
  events: Event[];
  omitted_events: number;
  lines: Lines;
  burst: {window_seconds: number; time: Time; messages: number} | null;
  clock_offset: Spread | null;
  books: {before: BookAt; at: BookAt; after: BookAt} | null;
  prices?: PricePoint[];
  messages: Message[];
  earlier: boolean;
  later: boolean;
  notes: string[];
  commands: Commands;
  withheld?: string;
}

/** moment.Message */
export interface Message {
  seq: Seq;
  time: Time;
  venue_time: Time | null;
  line: string;
  repaired: boolean;
  text: string;
  book: BookAt | null;
}

/** moment.Point */
export interface PricePoint {
  time: Time;
  bid: PriceRange;
  ask: PriceRange;
  trades: PriceRange;
  volume: number;
  degraded: boolean;
}

/** moment.PriceRange */
export interface PriceRange {
  low: number | null;
  high: number | null;
  last: number | null;
}

// /book and /live

/** httpd.bookAnswer. With the parameter "symbol", the answer is a BookAt too. */
export interface BookSpan {
  first_time: Time;
  last_time: Time;
}

/** The answer of /book?symbols. */
export interface Symbols {
  symbols: string[];
  ranked_at?: Time;
}

/** The fields that a stored book and a live update share. */
export interface BookHeader {
  symbol: string;
  seq: Seq;
  time?: Time | null;
  status: string;
  fault?: string;
  assumed_depth?: number;
}

export interface Book extends BookHeader {
  bids: Level[];
  asks: Level[];
  trades: Trade[];
}

/** See replay/books/look.go. */
export interface BookAt extends Book {
  recording: string;
  at: Time;
}

/** book.Level */
export interface Level {
  price: number;
  size: number;
}

/** book.Trade */
export interface Trade {
  symbol: string;
  seq: Seq;
  time: Time;
  price?: number;
  size: number;
  id: number;
  kind: string;
}

/** live.Frame */
export interface Frame {
  frame: number;
  recording: string;
  seq: Seq;
  state: string;
  books: Update[] | null;
  trades: Trade[] | null;
}

/** live.Update. A level of size 0 is removed. */
export interface Update extends BookHeader {
  snapshot?: boolean;
  bids?: Level[];
  asks?: Level[];
}

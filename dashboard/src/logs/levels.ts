/** Pure functions that detect a log line's severity and format JSON log lines for reading. */

export const [NONE, DEBUG, INFO, WARN, ERROR] = [0, 1, 2, 3, 4] as const;
export type Level = 0 | 1 | 2 | 3 | 4;
export const CLASSES = ["", "debug", "info", "warn", "error"] as const;

const WORDS: [Level, RegExp][] = [
  [ERROR, /^(err|crit|fatal|panic|alert|emerg|severe|traceback)|(error|exception)$/i],
  [WARN, /^warn/i],
  [INFO, /^(info|notice|log)/i],
  [DEBUG, /^(debug|trace|verbose|fine)/i],
];
const NUMBERS: [number, Level][] = [
  [50, ERROR],
  [40, WARN],
  [30, INFO],
  [10, DEBUG],
]; // numeric levels of pino and bunyan
/*
 * A word near the start of a line counts as its level if it is uppercase, in brackets, after `level=` or before a
 * colon. Otherwise it is treated as part of the message.
 */
const SIGNS = [
  /^.{0,60}?\b(ERR(?:OR)?|CRIT(?:ICAL)?|FATAL|PANIC|SEVERE|WARN(?:ING)?|NOTICE|INFO|DEBUG|TRACE)\b/,
  /^.{0,60}?(?:[[<]|\b(?:level|lvl|severity)="?)(emerg|alert|crit|fatal|panic|err|warn|notice|info|debug|trace)/i,
  /^(\w*(?:error|exception|traceback|warning|fatal|panic))\b.*:/i,
];

function ofWord(word: string): Level {
  return WORDS.find(([, begins]) => begins.test(word))?.[0] ?? NONE;
}

export function levelOf(text: string): Level {
  for (const sign of SIGNS) {
    const found = sign.exec(text)?.[1];
    if (found) return ofWord(found);
  }
  return NONE;
}

const MESSAGE = ["message", "msg", "event"];
const LEVEL = ["level", "severity", "lvl", "levelname", "log.level"];
const TIME = new Set(["time", "timestamp", "ts", "@timestamp", "asctime"]); // omitted: the log has its own timestamps
export const [FIELD, FIELD_END] = ["\x1b[9901m", "\x1b[9902m"]; // private SGR codes that ansi.ts interprets

const shown = (value: unknown): string =>
  typeof value === "string" && /^[^\s"=]+$/.test(value) ? value : JSON.stringify(value);

/**
 * Formats `{"level":"warn","msg":"slow","ms":900}` as `slow ms=900` and extracts the level. Returns null if `text` is
 * not a JSON object.
 */
export function fieldsOf(text: string): { text: string; level: Level } | null {
  if (!text.startsWith("{") || !text.trimEnd().endsWith("}")) return null;
  let found: Record<string, unknown>;
  try {
    found = JSON.parse(text) as Record<string, unknown>;
  } catch {
    return null;
  }
  if (!Object.keys(found).length) return null;
  const [message, level] = [MESSAGE, LEVEL].map((names) => names.find((name) => name in found));
  const told = level === undefined ? "" : found[level];
  const fields = Object.entries(found)
    .filter(([name]) => name !== message && name !== level && !TIME.has(name))
    .map(([name, value]) => `${FIELD}${name}=${shown(value)}${FIELD_END}`);
  const said =
    message === undefined ? [] : [typeof found[message] === "string" ? found[message] : shown(found[message])];
  return {
    text: [...said, ...fields].join(" "),
    level: typeof told === "number" ? (NUMBERS.find(([least]) => told >= least)?.[1] ?? NONE) : ofWord(String(told)),
  };
}

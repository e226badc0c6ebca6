/** Pure functions that detect a log line's severity and format JSON log lines for reading. */

export const [NONE, DEBUG, INFO, WARN, ERROR] = [0, 1, 2, 3, 4] as const;
export type LogLevel = 0 | 1 | 2 | 3 | 4;
export const LEVEL_CLASSES = ["", "debug", "info", "warn", "error"] as const;

const LEVEL_NAMES: [LogLevel, RegExp][] = [
  [ERROR, /^(err|crit|fatal|panic|alert|emerg|severe|traceback)|(error|exception)$/i],
  [WARN, /^warn/i],
  [INFO, /^(info|notice|log)/i],
  [DEBUG, /^(debug|trace|verbose|fine)/i],
];
const NUMERIC_LEVELS: [number, LogLevel][] = [
  [50, ERROR],
  [40, WARN],
  [30, INFO],
  [10, DEBUG],
]; // numeric levels of pino and bunyan
/*
 * A word near the start of a line counts as its level if it is uppercase, in brackets, after `level=` or before a
 * colon. Otherwise it is treated as part of the message.
 */
const LEVEL_PATTERNS = [
  /^.{0,60}?\b(ERR(?:OR)?|CRIT(?:ICAL)?|FATAL|PANIC|SEVERE|WARN(?:ING)?|NOTICE|INFO|DEBUG|TRACE)\b/,
  /^.{0,60}?(?:[[<]|\b(?:level|lvl|severity)="?)(emerg|alert|crit|fatal|panic|err|warn|notice|info|debug|trace)/i,
  /^(\w*(?:error|exception|traceback|warning|fatal|panic))\b.*:/i,
];

function levelFromName(name: string): LogLevel {
  return LEVEL_NAMES.find(([, pattern]) => pattern.test(name))?.[0] ?? NONE;
}

export function detectLevel(text: string): LogLevel {
  for (const pattern of LEVEL_PATTERNS) {
    const name = pattern.exec(text)?.[1];
    if (name) return levelFromName(name);
  }
  return NONE;
}

const MESSAGE_KEYS = ["message", "msg", "event"];
const LEVEL_KEYS = ["level", "severity", "lvl", "levelname", "log.level"];
const TIME_KEYS = new Set(["time", "timestamp", "ts", "@timestamp", "asctime"]); // omitted: the log has its own timestamps
export const [FIELD_START, FIELD_END] = ["\x1b[9901m", "\x1b[9902m"]; // private SGR codes that ansi.ts interprets

const formatValue = (value: unknown): string =>
  typeof value === "string" && /^[^\s"=]+$/.test(value) ? value : JSON.stringify(value);

/**
 * Formats `{"level":"warn","msg":"slow","ms":900}` as `slow ms=900` and extracts the level. Returns null if `text` is
 * not a JSON object.
 */
export function formatJsonLine(text: string): { text: string; level: LogLevel } | null {
  if (!text.startsWith("{") || !text.trimEnd().endsWith("}")) return null;
  let record: Record<string, unknown>;
  try {
    record = JSON.parse(text) as Record<string, unknown>;
  } catch {
    return null;
  }
  if (!Object.keys(record).length) return null;
  const [message, level] = [MESSAGE_KEYS, LEVEL_KEYS].map((names) => names.find((name) => name in record));
  const rawLevel = level === undefined ? "" : record[level];
  const fields = Object.entries(record)
    .filter(([name]) => name !== message && name !== level && !TIME_KEYS.has(name))
    .map(([name, value]) => `${FIELD_START}${name}=${formatValue(value)}${FIELD_END}`);
  const messageParts =
    message === undefined ? [] : [typeof record[message] === "string" ? record[message] : formatValue(record[message])];
  return {
    text: [...messageParts, ...fields].join(" "),
    level:
      typeof rawLevel === "number"
        ? (NUMERIC_LEVELS.find(([minimum]) => rawLevel >= minimum)?.[1] ?? NONE)
        : levelFromName(String(rawLevel)),
  };
}

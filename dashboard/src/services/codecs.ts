/**
 * Pure codecs between service spec values and editable text. Invalid input throws an Error with a user-facing message.
 */

export interface Codec<T> {
  format: (value: T) => string;
  /** Parses the text. Returning undefined removes the value from the spec. */
  parse: (text: string, previous: T | undefined) => T | undefined;
}

export const textCodec: Codec<string> = { format: (value) => value, parse: (text) => text || undefined };

function parseNumber(text: string): number {
  if (!/^\d+(\.\d+)?$/.test(text)) throw new Error(`Invalid number "${text}".`);
  return Number(text);
}

export type AnyCodec = Codec<any>; // a spec path carries no type information

/** Returns a codec for a number that is displayed in multiples of `unit`. */
export const numberCodec = (unit = 1): Codec<number> => ({
  format: (value) => (value ? String(value / unit) : ""),
  parse: (text) => (text ? Math.round(parseNumber(text) * unit) : undefined),
});

const SIZE_UNITS = ["", "k", "m", "g", "t"];

export const bytesCodec: Codec<number> = {
  format: (value) => {
    let unit = 0;
    while (value && value % 1024 === 0 && unit < SIZE_UNITS.length - 1) [value, unit] = [value / 1024, unit + 1];
    return value ? `${value}${SIZE_UNITS[unit]!.toUpperCase()}` : "";
  },
  parse: (text) => {
    const [, value = "", unit = ""] = /^([\d.]+)\s*([kmgt]?)(?:i?b)?$/i.exec(text) ?? [];
    if (text && !value) throw new Error(`Invalid size "${text}". Use a value such as 512M or 2G.`);
    return text ? Math.round(parseNumber(value) * 1024 ** SIZE_UNITS.indexOf(unit.toLowerCase())) : undefined;
  },
};

const DURATION_UNITS: [string, number][] = [
  ["h", 3600e9],
  ["m", 60e9],
  ["s", 1e9],
  ["ms", 1e6],
];

export const durationCodec: Codec<number> = {
  format: (value) =>
    DURATION_UNITS.map(([unit, size]) => {
      const whole = Math.floor(value / size);
      value -= whole * size;
      return whole ? `${whole}${unit}` : "";
    }).join(""),
  parse: (text) => {
    const parts = [...text.matchAll(/(\d+(?:\.\d+)?)(h|ms|m|s)/g)];
    if (parts.map(([part]) => part).join("") !== text)
      throw new Error(`Invalid duration "${text}". Use a value such as 30s or 1m30s.`);
    const sum = parts.reduce((sum, [, value, unit]) => sum + Number(value) * new Map(DURATION_UNITS).get(unit!)!, 0);
    return text ? sum : undefined;
  },
};

const shellQuote = (word: string): string =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`;

function shellSplit(text: string): string[] {
  const words: string[] = [];
  let word: string | undefined;
  let quote = "";
  for (let index = 0; index < text.length; index++) {
    const [char, next] = [text[index]!, text[index + 1] ?? ""];
    if (char === "\\" && next && (quote ? quote === '"' && /["\\$`]/.test(next) : true)) {
      word = (word ?? "") + next;
      index++;
    } else if (quote ? char === quote : /['"]/.test(char)) {
      quote = quote ? "" : char;
      word ??= "";
    } else if (!quote && /\s/.test(char)) {
      if (word !== undefined) words.push(word);
      word = undefined;
    } else word = (word ?? "") + char;
  }
  if (quote) throw new Error(`Invalid command: the closing ${quote} is missing.`);
  return word === undefined ? words : [...words, word];
}

/** A command with shell quoting. */
export const commandCodec: Codec<string[]> = {
  format: (value) => value.map(shellQuote).join(" "),
  parse: (text) => (text.trim() ? shellSplit(text) : undefined),
};

const NEWLINE_MARKER = "↵"; // represents a newline within an entry

/**
 * Returns a codec for a list with one entry per line. An entry whose line is unchanged is preserved, including fields
 * that the line does not show.
 */
export const listCodec = <T>(format: (entry: T) => string, parse: (line: string) => T): Codec<T[]> => ({
  format: (value) => value.map((entry) => format(entry).replaceAll("\n", NEWLINE_MARKER)).join("\n"),
  parse: (text, previous = []) => {
    const previousByLine = new Map(previous.map((entry) => [format(entry), entry]));
    const lines = text.split("\n").filter((line) => line.trim());
    const entries = lines.map((line) => line.trimEnd().replaceAll(NEWLINE_MARKER, "\n"));
    return lines.length ? entries.map((line) => previousByLine.get(line) ?? parse(line)) : undefined;
  },
});

function checkAssignment(line: string): string {
  if (!/^[^=\s][^=]*(=|$)/.test(line)) throw new Error(`Invalid entry "${line}". Use NAME=value.`);
  return line;
}

export const assignmentsCodec = listCodec<string>((entry) => entry, checkAssignment);

export const labelsCodec: Codec<Record<string, string>> = {
  format: (value) => assignmentsCodec.format(Object.entries(value).map(([name, text]) => `${name}=${text}`)),
  parse: (text) => {
    const lines = (assignmentsCodec.parse(text, undefined) ?? []).map((line) => line.split(/=(.*)/s));
    return Object.fromEntries(lines.map(([name, value = ""]) => [name, value]));
  },
};

/** A health check command, stored in Docker's `CMD-SHELL` form. `none` disables the image's health check. */
export const healthCheckCodec: Codec<string[]> = {
  format: ([kind, ...rest]) => (kind === "NONE" ? "none" : kind === "CMD" ? commandCodec.format(rest) : rest.join(" ")),
  parse: (text) => (text ? (text === "none" ? ["NONE"] : ["CMD-SHELL", text]) : undefined),
};

/**
 * Pure codecs between service spec values and editable text. Invalid input throws an Error with a user-facing message.
 */

export interface Codec<T> {
  show: (value: T) => string;
  /** Parses the text. Returning undefined removes the value from the spec. */
  read: (text: string, before: T | undefined) => T | undefined;
}

export const plain: Codec<string> = { show: (value) => value, read: (text) => text || undefined };

function number(text: string): number {
  if (!/^\d+(\.\d+)?$/.test(text)) throw new Error(`${text} is no number.`);
  return Number(text);
}

export type AnyCodec = Codec<any>; // a spec path carries no type information

/** Returns a codec for a number that is displayed in multiples of `unit`. */
export const figure = (unit = 1): Codec<number> => ({
  show: (value) => (value ? String(value / unit) : ""),
  read: (text) => (text ? Math.round(number(text) * unit) : undefined),
});

const SIZES = ["", "k", "m", "g", "t"];

export const bytes: Codec<number> = {
  show: (value) => {
    let unit = 0;
    while (value && value % 1024 === 0 && unit < SIZES.length - 1) [value, unit] = [value / 1024, unit + 1];
    return value ? `${value}${SIZES[unit]!.toUpperCase()}` : "";
  },
  read: (text) => {
    const [, value = "", unit = ""] = /^([\d.]+)\s*([kmgt]?)(?:i?b)?$/i.exec(text) ?? [];
    if (text && !value) throw new Error(`${text} is no size: write 512M or 2G.`);
    return text ? Math.round(number(value) * 1024 ** SIZES.indexOf(unit.toLowerCase())) : undefined;
  },
};

const TIMES: [string, number][] = [
  ["h", 3600e9],
  ["m", 60e9],
  ["s", 1e9],
  ["ms", 1e6],
];

export const time: Codec<number> = {
  show: (value) =>
    TIMES.map(([unit, size]) => {
      const whole = Math.floor(value / size);
      value -= whole * size;
      return whole ? `${whole}${unit}` : "";
    }).join(""),
  read: (text) => {
    const parts = [...text.matchAll(/(\d+(?:\.\d+)?)(h|ms|m|s)/g)];
    if (parts.map(([part]) => part).join("") !== text) throw new Error(`${text} is no time: write 30s or 1m30s.`);
    const sum = parts.reduce((sum, [, value, unit]) => sum + Number(value) * new Map(TIMES).get(unit!)!, 0);
    return text ? sum : undefined;
  },
};

const quoted = (word: string): string => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`);

function split(text: string): string[] {
  const found: string[] = [];
  let word: string | undefined;
  let quote = "";
  for (let at = 0; at < text.length; at++) {
    const [char, next] = [text[at]!, text[at + 1] ?? ""];
    if (char === "\\" && next && (quote ? quote === '"' && /["\\$`]/.test(next) : true)) {
      word = (word ?? "") + next;
      at++;
    } else if (quote ? char === quote : /['"]/.test(char)) {
      quote = quote ? "" : char;
      word ??= "";
    } else if (!quote && /\s/.test(char)) {
      if (word !== undefined) found.push(word);
      word = undefined;
    } else word = (word ?? "") + char;
  }
  if (quote) throw new Error(`The command has a ${quote} that does not end.`);
  return word === undefined ? found : [...found, word];
}

/** A command with shell quoting. */
export const words: Codec<string[]> = {
  show: (value) => value.map(quoted).join(" "),
  read: (text) => (text.trim() ? split(text) : undefined),
};

const BREAK = "↵"; // represents a newline within an entry

/**
 * Returns a codec for a list with one entry per line. An entry whose line is unchanged is preserved, including fields
 * that the line does not show.
 */
export const lines = <T>(show: (one: T) => string, read: (line: string) => T): Codec<T[]> => ({
  show: (value) => value.map((one) => show(one).replaceAll("\n", BREAK)).join("\n"),
  read: (text, before = []) => {
    const left = new Map(before.map((one) => [show(one), one]));
    const found = text.split("\n").filter((line) => line.trim());
    const entries = found.map((line) => line.trimEnd().replaceAll(BREAK, "\n"));
    return found.length ? entries.map((line) => left.get(line) ?? read(line)) : undefined;
  },
});

function assigned(line: string): string {
  if (!/^[^=\s][^=]*(=|$)/.test(line)) throw new Error(`${line} is no variable: write NAME=value.`);
  return line;
}

export const settings = lines<string>((one) => one, assigned);

export const labels: Codec<Record<string, string>> = {
  show: (value) => settings.show(Object.entries(value).map(([name, text]) => `${name}=${text}`)),
  read: (text) => {
    const found = (settings.read(text, undefined) ?? []).map((line) => line.split(/=(.*)/s));
    return Object.fromEntries(found.map(([name, value = ""]) => [name, value]));
  },
};

/** A health check command, stored in Docker's `CMD-SHELL` form. `none` disables the image's health check. */
export const check: Codec<string[]> = {
  show: ([kind, ...rest]) => (kind === "NONE" ? "none" : kind === "CMD" ? words.show(rest) : rest.join(" ")),
  read: (text) => (text ? (text === "none" ? ["NONE"] : ["CMD-SHELL", text]) : undefined),
};

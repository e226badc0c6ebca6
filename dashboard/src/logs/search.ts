/** Text search in log lines. */
import { type StyledText, parseAnsi } from "./ansi";
import type { LogLine } from "./frames";

const escapePattern = (text: string): string => text.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&");

/** Returns the equivalent of `searchPattern` in the syntax of the server's search. */
export const serverPattern = (text: string): string => `(?i)${escapePattern(text)}`;

/** Returns a case-insensitive pattern for the literal `text`, or null if it is empty. */
export function searchPattern(text: string): RegExp | null {
  return text ? new RegExp(escapePattern(text), "gi") : null;
}

const matchCache = new WeakMap<LogLine, [RegExp, boolean]>(); // caches each line's match result

export function lineMatches(line: LogLine, pattern: RegExp): boolean {
  const cached = matchCache.get(line);
  if (cached?.[0] === pattern) return cached[1];
  const result = line.plain.search(pattern) >= 0; // `test` would move `lastIndex`, from which `matchAll` starts
  matchCache.set(line, [pattern, result]);
  return result;
}

export interface HighlightedText extends StyledText {
  isMatch: boolean;
}

/** Splits the line's styled pieces at match boundaries. */
export function highlightLine(line: LogLine, pattern: RegExp | null): HighlightedText[] {
  const ranges = pattern
    ? [...line.plain.matchAll(pattern)].map((isMatch) => [isMatch.index, isMatch.index + isMatch[0].length])
    : [];
  const parts: HighlightedText[] = [];
  let offset = 0; // offset in the whole line
  for (const { text, classes } of parseAnsi(line.text)) {
    const end = offset + text.length;
    const edges = ranges.flat().filter((edge) => edge > offset && edge < end);
    let from = offset;
    for (const to of [...edges, end]) {
      const isMatch = ranges.some(([start, finish]) => start! <= from && finish! >= to);
      parts.push({ text: text.slice(from - offset, to - offset), classes, isMatch });
      from = to;
    }
    offset = end;
  }
  return parts;
}

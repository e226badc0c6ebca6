/** A bounded buffer of log lines, sorted by time. */
import type { Line } from "./frames";

export const MOST = 50_000; // lines
const LARGEST = 40_000_000; // total characters

/** Returns the index of the first line newer than `at`. */
function after(lines: readonly Line[], at: string): number {
  let [low, high] = [0, lines.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (lines[middle]!.at <= at) low = middle + 1;
    else high = middle;
  }
  return low;
}

/**
 * Merges `news` into `old` by timestamp, because the logs of different tasks arrive one after another. Drops the oldest
 * lines to stay within the limits.
 */
export function kept(old: readonly Line[], news: readonly Line[], most = MOST, largest = LARGEST): readonly Line[] {
  if (!news.length) return old;
  const sorted = [...news].sort((a, b) => (a.at < b.at ? -1 : a.at > b.at ? 1 : 0));
  const place = after(old, sorted[0]!.at);
  const late = old.slice(place);
  const all = old.slice(0, place).concat(late.length ? merged(late, sorted) : sorted);
  let first = all.length;
  for (let size = 0; first > 0 && all.length - first < most; first--) {
    size += all[first - 1]!.text.length;
    if (size > largest) break;
  }
  return first ? all.slice(first) : all;
}

function merged(a: readonly Line[], b: readonly Line[]): Line[] {
  const all: Line[] = [];
  let [i, j] = [0, 0];
  while (i < a.length && j < b.length) all.push(a[i]!.at <= b[j]!.at ? a[i++]! : b[j++]!);
  return all.concat(a.slice(i), b.slice(j));
}

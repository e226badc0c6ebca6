/** A bounded buffer of log lines, sorted by time. */
import type { LogLine } from "./frames";

export const MAX_LOG_LINES = 50_000; // lines
const MAX_LOG_CHARACTERS = 40_000_000; // total characters

/** Returns the index of the first line newer than `at`. */
function indexAfter(lines: readonly LogLine[], at: string): number {
  let [low, high] = [0, lines.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (lines[middle]!.at <= at) low = middle + 1;
    else high = middle;
  }
  return low;
}

/**
 * Merges `incoming` into `existing` by timestamp, because the logs of different tasks arrive one after another. Drops the oldest
 * lines to stay within the limits.
 */
export function appendLines(
  existing: readonly LogLine[],
  incoming: readonly LogLine[],
  maxLines = MAX_LOG_LINES,
  maxCharacters = MAX_LOG_CHARACTERS,
): readonly LogLine[] {
  if (!incoming.length) return existing;
  const sorted = [...incoming].sort((a, b) => (a.at < b.at ? -1 : a.at > b.at ? 1 : 0));
  const index = indexAfter(existing, sorted[0]!.at);
  const tail = existing.slice(index);
  const lines = existing.slice(0, index).concat(tail.length ? mergeSorted(tail, sorted) : sorted);
  let first = lines.length;
  for (let size = 0; first > 0 && lines.length - first < maxLines; first--) {
    size += lines[first - 1]!.text.length;
    if (size > maxCharacters) break;
  }
  return first ? lines.slice(first) : lines;
}

function mergeSorted(a: readonly LogLine[], b: readonly LogLine[]): LogLine[] {
  const lines: LogLine[] = [];
  let [i, j] = [0, 0];
  while (i < a.length && j < b.length) lines.push(a[i]!.at <= b[j]!.at ? a[i++]! : b[j++]!);
  return lines.concat(a.slice(i), b.slice(j));
}

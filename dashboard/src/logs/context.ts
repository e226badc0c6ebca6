/** Shows a line among the lines that its task logged around it. */
import type { LogLine } from "./frames";

const CONTEXT_LINES = 50; // on each side of a match in the history
// A full buffer drops its oldest lines, so a short time after the match keeps a busy log from displacing it.
const SECONDS_BEFORE = 3600;
const SECONDS_AFTER = 60;

/** Returns the parameters that extend a search of the history to the lines around `match`. */
export function contextParameters(match: LogLine): Record<string, string> {
  const at = Math.floor(Date.parse(match.at) / 1000);
  return {
    before: String(CONTEXT_LINES),
    after: String(CONTEXT_LINES),
    since: String(at - SECONDS_BEFORE),
    until: String(at + SECONDS_AFTER),
  };
}

/** Finds `line` among lines that may have been loaded by another request. */
export const findSameLine = (lines: readonly LogLine[], line: LogLine): LogLine | undefined =>
  lines.find((other) => other.at === line.at && other.text === line.text);

/** Returns whether two lines are from one task, whose label gains a prefix when the task is removed. */
export const haveSameTask = (a: LogLine, b: LogLine): boolean => a.task.split(".").at(-1) === b.task.split(".").at(-1);

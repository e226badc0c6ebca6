/** Pure functions that shorten task errors, which end with the last lines of the task's output, joined by " | ". */

const EXIT_ERROR = /^(.*?)task: non-zero exit \((\d+)\): (.+)$/s;

export interface TaskError {
  /** The exit code and the last line of output, which usually names the cause. */
  summary: string;
  earlierLines: string[];
}

export function parseTaskError(reason: string): TaskError {
  const [, context = "", code, output] = EXIT_ERROR.exec(reason) ?? [];
  if (!output) return { summary: reason, earlierLines: [] };
  const lines = output.split(" | ");
  return { summary: `${context}exit ${code}: ${lines.at(-1)}`, earlierLines: lines.slice(0, -1) };
}

export const summarizeError = (reason: string): string => parseTaskError(reason).summary;

import { downloadFile } from "../ui/download";
import type { LogLine } from "./frames";
import type { LogSource } from "./view";

/** Formats lines as plain text without colors. */
export function formatLog(lines: readonly LogLine[], sourceOf: ((task: string) => LogSource) | null): string {
  return lines
    .map(
      (line) =>
        `${line.at} ${sourceOf ? `${sourceOf(line.task).text} ` : ""}${line.isStderr ? "stderr " : ""}${line.json ?? line.plain}\n`,
    )
    .join("");
}

/** Downloads the lines as a file. */
export function downloadLog(
  lines: readonly LogLine[],
  name: string,
  sourceOf: ((task: string) => LogSource) | null,
): void {
  downloadFile(`${name}.log`, formatLog(lines, sourceOf), "text/plain");
}

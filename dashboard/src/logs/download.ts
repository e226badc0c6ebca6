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
  const url = URL.createObjectURL(new Blob([formatLog(lines, sourceOf)], { type: "text/plain" }));
  const anchor = document.createElement("a");
  anchor.href = url;
  anchor.download = `${name}.log`;
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

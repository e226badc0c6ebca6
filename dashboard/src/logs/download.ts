import type { Line } from "./frames";
import type { Writer } from "./view";

/** Formats lines as plain text without colors. */
export function written(lines: readonly Line[], writer: ((task: string) => Writer) | null): string {
  return lines
    .map(
      (line) =>
        `${line.at} ${writer ? `${writer(line.task).text} ` : ""}${line.error ? "stderr " : ""}${line.json ?? line.plain}\n`,
    )
    .join("");
}

/** Downloads the lines as a file. */
export function save(lines: readonly Line[], name: string, writer: ((task: string) => Writer) | null): void {
  const address = URL.createObjectURL(new Blob([written(lines, writer)], { type: "text/plain" }));
  const anchor = document.createElement("a");
  anchor.href = address;
  anchor.download = `${name}.log`;
  anchor.click();
  setTimeout(() => URL.revokeObjectURL(address), 60_000);
}

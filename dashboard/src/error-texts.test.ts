/** The server can reword any message, so the page decides by an error's `status`, `code` and `field`. */
import { expect, test } from "vitest";

const TEXT = String.raw`[\w.?]*(?:message|error|reason|warning)`;
const MATCHING = new RegExp(
  [
    String.raw`${TEXT}\??\.(?:includes|startsWith|endsWith|match|search|indexOf|replace)\(`,
    String.raw`\.(?:test|exec)\(${TEXT}\)`,
    String.raw`(?<!typeof [\w.]*)message [!=]== ["'\`]\w`,
  ].join("|"),
  "i",
);
// It only shortens a task's output for display, and shows any other text as it is.
const FORMATTER = "/src/ui/errors.ts";

test.each(['error.message.startsWith("a")', "/a/.exec(error.message)", 'project.ProjectError.includes("a")'])(
  "%s is detected",
  (line) => expect(line).toMatch(MATCHING),
);

test("no module matches the text of an error", () => {
  const sources = import.meta.glob<string>(["/src/**/*.{ts,tsx}", "!**/*.test.ts"], {
    query: "?raw",
    import: "default",
    eager: true,
  });
  const found = Object.entries(sources)
    .filter(([file]) => file !== FORMATTER)
    .flatMap(([file, text]) => text.split("\n").map((line) => `${file}: ${line.trim()}`))
    .filter((line) => MATCHING.test(line));
  expect(found).toEqual([]);
}, 60_000);

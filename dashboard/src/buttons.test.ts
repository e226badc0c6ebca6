/** A button that starts work must be an `ActionButton`, which is disabled until the work has answered. */
import { expect, test } from "vitest";

const PLAIN_BUTTON_WITH_WORK = /<button\b[^<]*?onClick=\{[^}]*\b(?:void|async) [^}]*\}/g;
// These only use the clipboard.
const CLIPBOARD_USERS = ["/src/ui/copyable.tsx", "/src/terminal/index.tsx"];

test("a plain button that discards a promise is detected", () => {
  expect('<button class="small"\n onClick={() => void run(job)}>').toMatch(PLAIN_BUTTON_WITH_WORK);
});

test("no plain button starts work", () => {
  const sources = import.meta.glob<string>("/src/**/*.tsx", { query: "?raw", import: "default", eager: true });
  const found = Object.entries(sources)
    .filter(([file]) => !CLIPBOARD_USERS.includes(file))
    .flatMap(([file, text]) => (text.match(PLAIN_BUTTON_WITH_WORK) ?? []).map((button) => `${file}: ${button}`));
  expect(found).toEqual([]);
}, 60_000);

import { expect, test } from "vitest";
import { parseTaskError } from "./errors";

test("the last line of a task's output is separated from the lines before it", () => {
  const reason =
    'shop_web: task: non-zero exit (1): File "a.py", line 8 | connect() | OSError: refused (update paused)';
  expect(parseTaskError(reason)).toEqual({
    summary: "shop_web: exit 1: OSError: refused (update paused)",
    earlierLines: ['File "a.py", line 8', "connect()"],
  });
});

test.each(["", "task: non-zero exit (137)", "no suitable node (a | b)"])("%j is unchanged", (reason) => {
  expect(parseTaskError(reason)).toEqual({ summary: reason, earlierLines: [] });
});

import { expect, test } from "vitest";
import type { Task } from "../state";
import { currentTasks } from "./slots";

test("a task that outlives its failed replacement is the current one", () => {
  const kept = { slot: 1, created: 1, state: "running", desired: "running" } as Task;
  const failed = { slot: 1, created: 2, state: "failed", desired: "shutdown" } as Task;
  expect(currentTasks([kept, failed])).toEqual([kept]);
  expect(currentTasks([failed])).toEqual([failed]);
});

import { expect, test } from "vitest";
import { type WatchMessage, EMPTY_CLUSTER, type Service, type Task, applyWatchMessages } from "./state";

const task = (id: string, state = "running"): Task => ({ id, state }) as Task;
const snapshot: WatchMessage = {
  type: "all",
  revision: 5,
  tasks: [task("a"), task("b")],
  services: [{ id: "s" } as Service],
};

test("a change adds, replaces and removes only the listed objects", () => {
  const before = applyWatchMessages(EMPTY_CLUSTER, [snapshot]);
  const after = applyWatchMessages(before, [
    { type: "change", revision: 6, tasks: [task("b", "failed"), task("c")] },
    { type: "still" },
    { type: "change", revision: 7, gone: { tasks: ["a"] } },
  ]);
  expect([...after.tasks.values()]).toEqual([task("b", "failed"), task("c")]);
  expect(after.revision).toBe(7);
  expect(after.services).toBe(before.services);
  expect(before.tasks.size).toBe(2);
});

test("a snapshot after a reconnect replaces all state", () => {
  const before = applyWatchMessages(EMPTY_CLUSTER, [snapshot]);
  const late: WatchMessage = { type: "change", revision: 6, tasks: [task("x")] };
  const after = applyWatchMessages(before, [late, { type: "all", revision: 9, tasks: [task("z")] }]);
  expect([...after.tasks.keys()]).toEqual(["z"]);
  expect(after.services.size).toBe(0);
});

test("an object deleted and recreated within one batch exists", () => {
  const after = applyWatchMessages(applyWatchMessages(EMPTY_CLUSTER, [snapshot]), [
    { type: "change", revision: 6, gone: { tasks: ["a"] } },
    { type: "change", revision: 7, tasks: [task("a", "starting")] },
  ]);
  expect(after.tasks.get("a")?.state).toBe("starting");
});

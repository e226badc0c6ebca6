import { expect, test } from "vitest";
import type { Service, Task } from "../state";
import { compareVersions } from "./versions";

const service = { id: "s", name: "web", version: 2, trial: { since: 100, asked: true } } as Service;
const task = (id: string, slot: number, version: number, created: number, state = "running"): Task =>
  ({ id, slot, version, created, since: created, state, desired: state === "running" ? state : "shutdown" }) as Task;

test("failures before the update count for neither version", () => {
  const groups = compareVersions(service, [
    task("a", 1, 1, 10, "failed"),
    task("b", 1, 1, 20, "shutdown"),
    task("c", 1, 2, 100, "failed"),
    task("d", 1, 2, 110),
    task("e", 2, 1, 10),
    task("f", 3, 1, 10, "failed"),
    task("g", 3, 1, 120),
  ]);
  expect(groups.map(({ running, ...group }) => ({ ...group, running: running.map(({ id }) => id) }))).toEqual([
    { name: "New", running: ["d"], failed: 1, restarted: 1 },
    { name: "Previous", running: ["e", "g"], failed: 0, restarted: 1 },
  ]);
});

test("a restored version counts as the new one", () => {
  const rolledBack = { ...service, version: 1 };
  const groups = compareVersions(rolledBack, [
    task("a", 1, 1, 10, "shutdown"),
    task("b", 1, 1, 100),
    task("c", 2, 2, 50),
  ]);
  expect(groups.map(({ running }) => running.map(({ id }) => id))).toEqual([["b"], ["c"]]);
});

import { expect, test } from "vitest";
import type { Finding } from "./findings/finding";
import { serviceHealth, taskHealth } from "./health";
import type { Service, Task } from "./state";

const service = (state: string, running: number, overrides: Partial<Service> = {}): Service =>
  ({ wanted: 2, health: { state, why: "", wanted: 2, running, done: 0 }, ...overrides }) as Service;
const finding = (Level: string): Finding => ({ Level, Text: "cause" }) as Finding;

test("only findings determine whether a service needs attention", () => {
  const failing = { tone: "bad", label: "failing", reason: "cause" };
  expect(serviceHealth(service("well", 2), [finding("error")])).toMatchObject(failing);
  expect(serviceHealth(service("failed", 1), [finding("warning")])).toMatchObject({ tone: "warn", label: "degraded" });
  expect(serviceHealth(service("failed", 1), []).tone).toBe("busy");
  expect(serviceHealth(service("failed", 0, { excused: true }), [])).toMatchObject({ tone: "off", label: "failed" });
});

test.each([{ maintenance: true }, { maintenance_routes: ["shop.example.com"] }])("%o is shown", (fields) => {
  expect(serviceHealth(service("well", 1, fields), []).label).toBe("in maintenance");
});

test("stopped and scheduled services have their own labels", () => {
  expect(serviceHealth(service("well", 0, { stopped: true }), [])).toMatchObject({ tone: "off", label: "stopped" });
  expect(serviceHealth(service("changing", 1, { stopped: true }), []).label).toBe("stopping");
  expect(serviceHealth(service("well", 0, { next: 1 }), [])).toMatchObject({ tone: "good", label: "scheduled" });
});

test("a task that waits to restart after a crash is not shown as ready", () => {
  const task = { state: "ready", error: "task: non-zero exit (1); retrying at 10:00:00 UTC", retrying: true } as Task;
  expect(taskHealth(task)).toMatchObject({ tone: "warn", label: "restarting" });
});

test("a stopped task shows why, unless it has an error", () => {
  const task = { state: "shutdown", error: "", stopped_because: "the node was down" } as Task;
  expect(taskHealth(task)).toMatchObject({ tone: "off", reason: "Stopped because the node was down." });
  expect(taskHealth({ ...task, error: "stopped by fencing" }).reason).toBe("stopped by fencing");
});

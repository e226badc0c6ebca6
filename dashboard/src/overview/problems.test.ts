import { expect, test } from "vitest";
import { serviceHealth, taskHealth } from "../health";
import type { Node, Service, Task } from "../state";
import type { Route } from "../domains/routes";
import { findProblems } from "./problems";

const NOW = 10_000;
const node = (name: string, overrides: Partial<Node> = {}): Node =>
  ({ id: name, name, role: "worker", state: "ready", availability: "active", reason: "", ...overrides }) as Node;
const service = (name: string, state: string, running: number, wanted: number, reason = "", update = ""): Service =>
  ({
    id: name,
    name,
    wanted,
    update: update && { state: update, message: reason },
    health: { state, why: reason, wanted, running, done: 0 },
  }) as Service;
let taskCount = 0;
const task = (serviceId: string, slot: number, state: string, overrides: Partial<Task> = {}): Task =>
  ({
    id: `t${++taskCount}`,
    service: serviceId,
    slot,
    node: "one",
    state,
    desired: state === "failed" ? "shutdown" : "running",
    created: taskCount,
    since: NOW,
    error: "",
    healthy: null,
    ...overrides,
  }) as Task;

function describeProblems(nodes: Node[], services: Service[]) {
  const health = new Map(services.map((service) => [service.id, serviceHealth(service, [])]));
  return findProblems(nodes, services, health).map(({ title, reason }) => (reason ? `${title}: ${reason}` : title));
}

test("problems are sorted by severity and include their reason", () => {
  const problems = describeProblems(
    [node("one"), node("two", { state: "down", reason: "no heartbeat" })],
    [
      service("half", "troubled", 1, 2, "no suitable node"),
      service("dead", "failed", 0, 1, "exit 1"),
      service("fine", "well", 1, 1),
      service("stuck", "failed", 1, 1, "task failed", "paused"),
      service("new", "changing", 0, 1, "fetching the image"),
      service("none", "well", 0, 0),
    ],
  );
  expect(problems).toEqual([
    "dead is down: exit 1",
    "Node two is down: no heartbeat",
    "half has 1 of 2 tasks running: no suitable node",
    "stuck: update paused: task failed",
  ]);
});

test("loss of quorum is listed first", () => {
  const nodes = ["a", "b", "c"].map((name) => node(name, { role: "manager", state: name === "a" ? "ready" : "down" }));
  expect(describeProblems(nodes, [])[0]).toContain("The managers have lost quorum");
});

test("a crash loop is listed while its task runs, and past restarts are not", () => {
  const restarted = (name: string, CrashLoop: boolean): Service => ({
    ...service(name, "well", 1, 1),
    restarts: { Count: 3, Truncated: false, LastAt: "", LastError: "exit 1", CrashLoop },
  });
  expect(describeProblems([], [restarted("bad", true), restarted("old", false)])).toEqual([
    "bad keeps failing: exit 1",
  ]);
});

test("a task that waits to restart after a crash is not shown as ready", () => {
  const error = "task: non-zero exit (1); retrying at 10:00:00 UTC";
  expect(taskHealth(task("web", 1, "ready", { error }))).toMatchObject({ tone: "warn", label: "restarting" });
});

test("health is computed from tasks if the manager reports none", () => {
  const { health: _, ...older } = service("web", "", 0, 2);
  const tasks = [task("web", 1, "running"), task("web", 2, "preparing")];
  expect(serviceHealth(older, tasks)).toMatchObject({ tone: "busy", running: 1, desired: 2 });
  expect(serviceHealth(older, [tasks[0]!, task("web", 2, "complete")])).toMatchObject({ tone: "good", running: 2 });
});

test("a stopped service is not a problem", () => {
  const web = { ...service("web", "well", 0, 0), wanted: 2, stopped: true };
  expect(serviceHealth(web, [])).toMatchObject({ tone: "off", label: "stopped" });
  expect(describeProblems([node("one")], [web])).toEqual([]);
  const stopping = { ...service("web", "changing", 1, 0, "stopping"), stopped: true };
  expect(serviceHealth(stopping, [])).toMatchObject({ tone: "busy", label: "stopping" });
});

test("a scheduled job is a problem only if its last run failed", () => {
  const job = { ...service("backup", "well", 0, 0), next: NOW };
  expect(serviceHealth(job, [])).toMatchObject({ tone: "good", label: "scheduled" });
  expect(describeProblems([node("one")], [job])).toEqual([]);
  const failed = { ...service("backup", "well", 0, 1, "run 7 failed: exit 1"), next: NOW };
  expect(describeProblems([node("one")], [failed])).toEqual(["backup failed: run 7 failed: exit 1"]);
});

test("unreachable routes are listed unless their service is down", () => {
  const reason = "nginx has port 80";
  const route = (ServiceID: string, error: string) =>
    ({
      Address: `${ServiceID}.example.com`,
      ServiceID,
      Until: null,
      Troubles: [...(error ? [error] : []), `node one: ${reason}`],
      Nodes: { one: reason },
    }) as unknown as Route;
  const services = [service("web", "well", 1, 1), service("dead", "failed", 0, 1, "exit 1")];
  const health = new Map(services.map((service) => [service.id, serviceHealth(service, [])]));
  const routes = [route("web", "the CA rejected the order"), route("dead", "no task runs")];
  expect(findProblems([], services, health, routes).map(({ title }) => title)).toEqual([
    "dead is down",
    "web.example.com is down",
    "one cannot route web traffic",
  ]);
});

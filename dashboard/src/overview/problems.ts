/** Pure functions that list the cluster's problems and their causes, most severe first. */
import { type ServiceHealth, nodeHealth } from "../health";
import { pageUrl } from "../url";
import type { Node, Service, Task } from "../state";
import type { Tone } from "../ui/status";
import { compareNames } from "../ui/order";
import { formatCount } from "../ui/units";
import { type Route, routeHealth, nodeRoutingErrors } from "../domains/routes";
import type { Volume } from "../volumes/cluster";

export interface Problem {
  key: string;
  tone: Tone;
  title: string;
  reason: string;
  href: string;
}

interface RankedProblem extends Problem {
  rank: number; // sorted in ascending order
}

const CRASH_LOOP_THRESHOLD = 3; // recent task failures that mark a service as failing repeatedly
const RECENT_FAILURE_SECONDS = 600; // seconds for which a failure counts as recent
const FAILED_STATES = new Set(["failed", "rejected"]);

function quorumProblems(nodes: readonly Node[]): RankedProblem[] {
  const managers = nodes.filter((nodeProblem) => nodeProblem.role === "manager");
  const ready = managers.filter((nodeProblem) => nodeProblem.state === "ready").length;
  if (!managers.length || ready > managers.length / 2) return [];
  const reason = `${ready} of ${formatCount(managers.length, "manager")} ready. The cluster cannot be changed without a quorum. Start another manager.`;
  return [
    { key: "managers", tone: "bad", title: "The managers have lost quorum", reason, href: pageUrl("nodes"), rank: 0 },
  ];
}

function nodeProblem(node: Node): RankedProblem | undefined {
  const { tone, label, reason } = nodeHealth(node);
  if (tone !== "bad" && tone !== "warn") return undefined;
  const title = tone === "bad" ? `Node ${node.name} is ${label}` : `Node ${node.name} needs attention`;
  return { key: node.id, tone, title, reason, href: pageUrl("nodes", node.id), rank: tone === "bad" ? 2 : 5 };
}

/**
 * Returns a service's problem, if any. `failed` holds the recently failed tasks of its current version, so that a crash-looping
 * service stays listed while it briefly runs between failures.
 */
function serviceProblem(service: Service, health: ServiceHealth, failed: readonly Task[]): RankedProblem | undefined {
  const { tone, label, reason, running, desired } = health;
  const base = { key: service.id, tone, reason, href: pageUrl("services", service.id) };
  if (label.endsWith("paused")) return { ...base, title: `${service.name}: ${label}`, rank: running ? 4 : 1 };
  if (label === "failing" || failed.length >= CRASH_LOOP_THRESHOLD) {
    const { error } = failed.reduce((a, b) => (a.since > b.since ? a : b), failed[0] ?? { since: 0, error: "" });
    const frequency = error && `${error} (${formatCount(failed.length, "time")} in the last 10 minutes)`;
    const severity = desired > 2 ? ({ tone: "warn", rank: 3.5 } as const) : ({ tone: "bad", rank: 1 } as const);
    return { ...base, title: `${service.name} keeps failing`, reason: frequency || reason, ...severity };
  }
  if (service.next && label === "scheduled" && reason) return { ...base, title: `${service.name} failed`, rank: 4 };
  if (tone === "bad" && !running) return { ...base, title: `${service.name} is down`, rank: 1 };
  if (running < desired && (tone === "bad" || tone === "warn"))
    return { ...base, title: `${service.name} has ${running} of ${formatCount(desired, "task")} running`, rank: 3 };
  if (tone === "warn") return { ...base, title: `${service.name} needs attention`, rank: 5 };
  return undefined;
}

/** Yields routes that are unreachable although their services are running, and nodes that route no traffic. */
function* routeProblems(
  routes: readonly Route[],
  health: ReadonlyMap<string, ServiceHealth>,
): Generator<RankedProblem> {
  for (const route of routes) {
    const running = health.get(route.ServiceID)?.running ?? 0;
    const { tone, label, reason } = routeHealth(route, running);
    if (!running || (tone !== "bad" && tone !== "warn")) continue; // with no tasks, the service is reported instead
    const title = `${route.Address} ${tone === "bad" ? `is ${label}` : label}`;
    const key = `${route.Address} ${route.ServiceID}`;
    yield { key, tone, title, reason, href: pageUrl("web", route.Address), rank: tone === "bad" ? 1 : 5 };
  }
  for (const { nodes, reason } of nodeRoutingErrors(routes)) {
    const title = `${nodes.join(", ")} cannot route web traffic`;
    yield { key: `routing ${reason}`, tone: "warn", title, reason, href: pageUrl("web"), rank: 5 };
  }
}

function* lossProblems(volumes: readonly Volume[]): Generator<RankedProblem> {
  for (const { Name, Losses } of volumes) {
    const reason = Losses?.at(-1)?.Message;
    const href = pageUrl("volumes", Name);
    if (reason) yield { key: `loss ${Name}`, tone: "bad", title: `Volume ${Name} lost data`, reason, href, rank: 1 };
  }
}

/** Lists the cluster's problems. `now` is in Unix seconds and is used to ignore old failures. */
export function findProblems(
  nodes: Iterable<Node>,
  services: Iterable<Service>,
  health: ReadonlyMap<string, ServiceHealth>,
  tasks: ReadonlyMap<string, readonly Task[]>,
  now: number,
  routes: readonly Route[] = [],
  volumes: readonly Volume[] = [],
): Problem[] {
  const allNodes = [...nodes];
  const problems: (RankedProblem | undefined)[] = [
    ...quorumProblems(allNodes),
    ...routeProblems(routes, health),
    ...lossProblems(volumes),
  ];
  for (const node of allNodes) problems.push(nodeProblem(node));
  for (const service of services) {
    const state = health.get(service.id);
    const failedRecently = (task: Task): boolean =>
      FAILED_STATES.has(task.state) && task.version === service.version && task.since > now - RECENT_FAILURE_SECONDS;
    if (state) problems.push(serviceProblem(service, state, tasks.get(service.id)?.filter(failedRecently) ?? []));
  }
  return problems
    .filter((problem) => problem !== undefined)
    .sort((a, b) => a.rank - b.rank || compareNames(a.title, b.title));
}

/** Pure functions that list the cluster's problems and their causes, most severe first. */
import { type ServiceHealth, nodeHealth } from "../health";
import { pageUrl } from "../url";
import type { Node, Service } from "../state";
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

function serviceProblem(service: Service, health: ServiceHealth): RankedProblem | undefined {
  const { tone, label, reason, running, desired } = health;
  const base = { key: service.id, tone, reason, href: pageUrl("services", service.id) };
  if (label.endsWith("paused")) return { ...base, title: `${service.name}: ${label}`, rank: running ? 4 : 1 };
  if (label === "failing") {
    const severity = desired > 2 ? ({ tone: "warn", rank: 3.5 } as const) : ({ tone: "bad", rank: 1 } as const);
    return { ...base, title: `${service.name} keeps failing`, ...severity };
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

export function findProblems(
  nodes: Iterable<Node>,
  services: Iterable<Service>,
  health: ReadonlyMap<string, ServiceHealth>,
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
    if (state) problems.push(serviceProblem(service, state));
  }
  return problems
    .filter((problem) => problem !== undefined)
    .sort((a, b) => a.rank - b.rank || compareNames(a.title, b.title));
}

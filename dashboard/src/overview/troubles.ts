/** Pure functions that list the cluster's problems and their causes, most severe first. */
import { type ServiceHealth, nodeHealth } from "../health";
import { link } from "../address";
import type { Node, Service, Task } from "../state";
import type { Tone } from "../ui/mark";
import { byName } from "../ui/order";
import { count } from "../ui/units";
import { type Address, addressHealth, away } from "../web/addresses";

export interface Trouble {
  key: string;
  tone: Tone;
  what: string;
  why: string;
  href: string;
}

interface Ranked extends Trouble {
  rank: number; // sorted in ascending order
}

const AGAIN = 3; // recent task failures that mark a service as failing repeatedly
const LATELY = 600; // seconds for which a failure counts as recent
const FAILED = new Set(["failed", "rejected"]);

function managers(nodes: readonly Node[]): Ranked[] {
  const all = nodes.filter((node) => node.role === "manager");
  const up = all.filter((node) => node.state === "ready").length;
  if (!all.length || up > all.length / 2) return [];
  const why = `${up} of ${count(all.length, "manager")} ready: without a majority nothing can change. Start one of the others.`;
  return [{ key: "managers", tone: "bad", what: "The managers have no majority", why, href: link("nodes"), rank: 0 }];
}

function node(node: Node): Ranked | undefined {
  const { tone, word, why } = nodeHealth(node);
  if (tone !== "bad" && tone !== "warn") return undefined;
  const what = tone === "bad" ? `Node ${node.name} is ${word}` : `Node ${node.name} needs a look`;
  return { key: node.id, tone, what, why, href: link("nodes", node.id), rank: tone === "bad" ? 2 : 5 };
}

/**
 * Returns a service's problem, if any. `failed` holds its recently failed tasks, so that a crash-looping service stays
 * listed while it briefly runs between failures.
 */
function service(service: Service, health: ServiceHealth, failed: readonly Task[]): Ranked | undefined {
  const { tone, word, why, running, wanted } = health;
  const found = { key: service.id, tone, why, href: link("services", service.id) };
  if (word.endsWith("paused")) return { ...found, what: `${service.name}: ${word}`, rank: running ? 4 : 1 };
  if (word === "failing" || failed.length >= AGAIN) {
    const { error } = failed.reduce((a, b) => (a.since > b.since ? a : b), failed[0] ?? { since: 0, error: "" });
    const often = error && `${error} (${count(failed.length, "time")} in the last 10 minutes)`;
    const rest = wanted > 2 ? ({ tone: "warn", rank: 3.5 } as const) : ({ tone: "bad", rank: 1 } as const);
    return { ...found, what: `${service.name} keeps failing`, why: often || why, ...rest };
  }
  if (service.next && word === "scheduled" && why) return { ...found, what: `${service.name} failed`, rank: 4 };
  if (tone === "bad" && !running) return { ...found, what: `${service.name} is down`, rank: 1 };
  if (running < wanted && (tone === "bad" || tone === "warn"))
    return { ...found, what: `${service.name} runs ${running} of ${count(wanted, "task")}`, rank: 3 };
  if (tone === "warn") return { ...found, what: `${service.name} needs a look`, rank: 5 };
  return undefined;
}

/** Yields routes that are unreachable although their services are running, and nodes that route no traffic. */
function* web(addresses: readonly Address[], health: ReadonlyMap<string, ServiceHealth>): Generator<Ranked> {
  for (const address of addresses) {
    const running = health.get(address.ServiceID)?.running ?? 0;
    const { tone, word, why } = addressHealth(address, running);
    if (!running || (tone !== "bad" && tone !== "warn")) continue; // with no tasks, the service is reported instead
    const what = `${address.Address} ${tone === "bad" ? `is ${word}` : word}`;
    const key = `${address.Address} ${address.ServiceID}`;
    yield { key, tone, what, why, href: link("web", address.Address), rank: tone === "bad" ? 1 : 5 };
  }
  for (const { nodes, why } of away(addresses)) {
    const what = `${nodes.join(", ")} ${nodes.length > 1 ? "do" : "does"} not lead to web addresses`;
    yield { key: `away ${why}`, tone: "warn", what, why, href: link("web"), rank: 5 };
  }
}

/** Lists the cluster's problems. `now` is in Unix seconds and is used to ignore old failures. */
export function troubles(
  nodes: Iterable<Node>,
  services: Iterable<Service>,
  health: ReadonlyMap<string, ServiceHealth>,
  tasks: ReadonlyMap<string, readonly Task[]>,
  now: number,
  addresses: readonly Address[] = [],
): Trouble[] {
  const known = [...nodes];
  const found: (Ranked | undefined)[] = [...managers(known), ...web(addresses, health)];
  for (const one of known) found.push(node(one));
  for (const one of services) {
    const state = health.get(one.id);
    const lately = (task: Task): boolean => FAILED.has(task.state) && task.since > now - LATELY;
    if (state) found.push(service(one, state, tasks.get(one.id)?.filter(lately) ?? []));
  }
  return found.filter((trouble) => trouble !== undefined).sort((a, b) => a.rank - b.rank || byName(a.what, b.what));
}

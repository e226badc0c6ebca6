/** Pure functions that select and order the tasks in each node's box. */
import type { Node, Service, Task } from "../state";
import { nodeHealth } from "../health";
import { RANK, byName } from "../ui/order";

export interface Box {
  node: Node | undefined; // undefined for unassigned tasks
  tasks: Task[];
}

/** Returns the boxes with unhealthy nodes first and tasks grouped by service. */
export function boxes(
  nodes: ReadonlyMap<string, Node>,
  services: ReadonlyMap<string, Service>,
  present: ReadonlyMap<string, readonly Task[]>,
): Box[] {
  const byNode = new Map<string, Task[]>([...nodes.keys(), ""].map((id) => [id, []]));
  for (const service of [...services.values()].sort((a, b) => byName(a.name, b.name)))
    for (const task of present.get(service.id) ?? []) (byNode.get(task.node) ?? byNode.get("")!).push(task);
  const waiting = byNode.get("")!;
  const sorted = [...nodes.values()]
    .map((node) => ({ node, rank: RANK[nodeHealth(node).tone] }))
    .sort((a, b) => a.rank - b.rank || byName(a.node.name, b.node.name))
    .map(({ node }) => ({ node, tasks: byNode.get(node.id)! }));
  return waiting.length ? [{ node: undefined, tasks: waiting }, ...sorted] : sorted;
}

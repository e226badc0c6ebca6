/** Selects and orders the tasks in each node's box. */
import type { Node, Service, Task } from "../state";
import { healthOfNode } from "../live";
import { TONE_RANK, compareNames } from "../ui/order";

export interface TaskGroup {
  node: Node | undefined; // undefined for unassigned tasks
  tasks: Task[];
}

/** Returns the boxes with unhealthy nodes first and tasks grouped by service. */
export function groupTasksByNode(
  nodes: ReadonlyMap<string, Node>,
  services: ReadonlyMap<string, Service>,
  currentTasks: ReadonlyMap<string, readonly Task[]>,
): TaskGroup[] {
  const byNode = new Map<string, Task[]>([...nodes.keys(), ""].map((id) => [id, []]));
  for (const service of [...services.values()].sort((a, b) => compareNames(a.name, b.name)))
    for (const task of currentTasks.get(service.id) ?? []) (byNode.get(task.node) ?? byNode.get("")!).push(task);
  const unassigned = byNode.get("")!;
  const sorted = [...nodes.values()]
    .map((node) => ({ node, rank: TONE_RANK[healthOfNode(node).tone] }))
    .sort((a, b) => a.rank - b.rank || compareNames(a.node.name, b.node.name))
    .map(({ node }) => ({ node, tasks: byNode.get(node.id)! }));
  return unassigned.length ? [{ node: undefined, tasks: unassigned }, ...sorted] : sorted;
}

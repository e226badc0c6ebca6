import { memo } from "preact/compat";
import { nodeHealth } from "../health";
import { link } from "../router";
import type { Node, Task } from "../state";
import { Mark } from "../ui/mark";
import { Meter } from "../ui/meter";
import { Shoal } from "../ui/shoal";
import { size } from "../ui/units";
import { useUsage } from "../usage/follow";
import { CPU, MEMORY } from "../usage/history";

function Meters({ node }: { node: Node }) {
  const usage = useUsage();
  const [cpu, memory] = [usage.last("nodes", node.id, CPU), usage.last("nodes", node.id, MEMORY)];
  return (
    <div class="meters">
      <Meter label="CPU" value={cpu} of={node.cpus} text={`${cpu?.toFixed(1)} of ${node.cpus} cores`} />
      <Meter label="Memory" value={memory} of={node.memory} text={`${size(memory ?? 0)} of ${size(node.memory)}`} />
    </div>
  );
}

const same = (a: readonly Task[], b: readonly Task[]): boolean =>
  a.length === b.length && a.every((task, index) => task === b[index]);

interface Props {
  node: Node | undefined;
  tasks: Task[];
  columns: number;
}

/** Shows a node with its tasks, or the unassigned tasks if there is no node. */
export const NodeBox = memo(
  function NodeBox({ node, tasks, columns }: Props) {
    const { tone, word } = node ? nodeHealth(node) : { tone: "warn" as const, word: "" };
    return (
      <article class={`overview-box ${tone}`}>
        <h3>
          <Mark tone={tone} />
          {node ? (
            <a href={link("nodes", node.id)}>{node.name}</a>
          ) : (
            <a href={link("tasks", { state: "waiting" })}>Waiting for a node</a>
          )}
          <span class="hint">
            {word === "ready" || !word ? (node?.leader ? "leader" : node?.role === "manager" ? "manager" : "") : word}
          </span>
          <span class="figure">{tasks.length}</span>
        </h3>
        <Shoal tasks={tasks} columns={columns} node={node} />
        {node && <Meters node={node} />}
      </article>
    );
  },
  (a, b) => a.node === b.node && a.columns === b.columns && same(a.tasks, b.tasks),
);

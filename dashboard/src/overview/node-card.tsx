import { memo } from "preact/compat";
import { healthOfNode } from "../live";
import { pageUrl } from "../router";
import type { Node, Task } from "../state";
import { Status } from "../ui/status";
import { Meter } from "../ui/meter";
import { TaskGrid } from "../ui/task-grid";
import { formatBytes } from "../ui/units";
import { useUsage } from "../usage/use-usage";
import { CPU, MEMORY } from "../usage/buffer";

function Meters({ node }: { node: Node }) {
  const usage = useUsage();
  const [cpu, memory] = [usage.latest("nodes", node.id, CPU), usage.latest("nodes", node.id, MEMORY)];
  return (
    <div class="meters">
      <Meter label="CPU" value={cpu} capacity={node.cpus} text={`${cpu?.toFixed(1)} of ${node.cpus} cores`} />
      <Meter
        label="Memory"
        value={memory}
        capacity={node.memory}
        text={`${formatBytes(memory ?? 0)} of ${formatBytes(node.memory)}`}
      />
    </div>
  );
}

const isSameTaskList = (a: readonly Task[], b: readonly Task[]): boolean =>
  a.length === b.length && a.every((task, index) => task === b[index]);

interface Props {
  node: Node | undefined;
  tasks: Task[];
  columns: number;
}

/** Shows a node with its tasks, or the unassigned tasks if there is no node. */
export const NodeCard = memo(
  function NodeCard({ node, tasks, columns }: Props) {
    const { tone, label } = node ? healthOfNode(node) : { tone: "warn" as const, label: "" };
    return (
      <article class={`overview-card ${tone}`}>
        <h3>
          <Status tone={tone} />
          {node ? (
            <a href={pageUrl("nodes", node.id)}>{node.name}</a>
          ) : (
            <a href={pageUrl("tasks", { state: "waiting" })}>Pending</a>
          )}
          <span class="hint">
            {label === "ready" || !label
              ? node?.leader
                ? "leader"
                : node?.role === "manager"
                  ? "manager"
                  : ""
              : label}
          </span>
          <span class="numeric">{tasks.length}</span>
        </h3>
        <TaskGrid tasks={tasks} columns={columns} node={node} />
        {node && <Meters node={node} />}
      </article>
    );
  },
  (a, b) => a.node === b.node && a.columns === b.columns && isSameTaskList(a.tasks, b.tasks),
);

import { taskHealth } from "../health";
import { nodes, services } from "../live";
import { pageUrl } from "../router";
import type { Task } from "../state";
import { matchesSearch } from "../ui/search-field";
import { taskName } from "../ui/names";
import { TONE_RANK, compareNames } from "../ui/order";
import { Table } from "../ui/table";
import { RelativeTime } from "../ui/time";

interface Row {
  task: Task;
  name: string;
  node: string;
  health: ReturnType<typeof taskHealth>;
}

function toRow(task: Task): Row {
  const node = nodes.value.get(task.node);
  return {
    task,
    name: taskName(task, services.value, nodes.value),
    node: node?.name ?? "",
    health: taskHealth(task, node),
  };
}

/** Renders a table of tasks, unhealthy ones first. */
export function TaskTable({ tasks, search = "" }: { tasks: readonly Task[]; search?: string }) {
  const rows = tasks
    .map(toRow)
    .filter(({ name, node, health, task }) => matchesSearch(search, name, node, health.label, health.reason, task.id))
    .sort((a, b) => TONE_RANK[a.health.tone] - TONE_RANK[b.health.tone] || compareNames(a.name, b.name));
  return (
    <Table
      label="Tasks"
      rows={rows}
      rowKey={({ task }) => task.id}
      columns={[
        {
          title: "Task",
          width: "30%",
          sortKey: ({ name }) => name,
          cell: ({ task, name }) => <a href={pageUrl("tasks", task.id)}>{name}</a>,
        },
        { title: "State", status: ({ health }) => health },
        {
          title: "Node",
          width: "20%",
          minViewport: "half",
          sortKey: ({ node }) => node,
          cell: ({ task, node }) => node && <a href={pageUrl("nodes", task.node)}>{node}</a>,
        },
        {
          title: "Changed",
          width: "108px",
          numeric: true,
          minViewport: "half",
          sortKey: ({ task }) => -task.since,
          cell: ({ task }) => <RelativeTime at={task.since} />,
        },
      ]}
    />
  );
}

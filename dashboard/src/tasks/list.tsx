import { taskHealth } from "../health";
import { nodes, services } from "../live";
import { link } from "../router";
import type { Task } from "../state";
import { matches } from "../ui/filter";
import { Reasoned } from "../ui/mark";
import { taskName } from "../ui/names";
import { RANK, byName } from "../ui/order";
import { Table } from "../ui/table";
import { Ago } from "../ui/time";

interface Row {
  task: Task;
  name: string;
  node: string;
  health: ReturnType<typeof taskHealth>;
}

function row(task: Task): Row {
  const node = nodes.value.get(task.node);
  return {
    task,
    name: taskName(task, services.value, nodes.value),
    node: node?.name ?? "",
    health: taskHealth(task, node),
  };
}

/** Renders a table of tasks, unhealthy ones first. */
export function TaskTable({ of, search = "" }: { of: readonly Task[]; search?: string }) {
  const rows = of
    .map(row)
    .filter(({ name, node, health, task }) => matches(search, name, node, health.word, health.why, task.id))
    .sort((a, b) => RANK[a.health.tone] - RANK[b.health.tone] || byName(a.name, b.name));
  return (
    <Table
      label="Tasks"
      rows={rows}
      id={({ task }) => task.id}
      columns={[
        {
          title: "Task",
          width: "30%",
          by: ({ name }) => name,
          cell: ({ task, name }) => <a href={link("tasks", task.id)}>{name}</a>,
        },
        {
          title: "State",
          by: ({ health }) => RANK[health.tone],
          cell: ({ health }) => <Reasoned {...health} />,
        },
        {
          title: "Node",
          width: "20%",
          show: "half",
          by: ({ node }) => node,
          cell: ({ task, node }) => node && <a href={link("nodes", task.node)}>{node}</a>,
        },
        {
          title: "Since",
          width: "72px",
          figure: true,
          show: "half",
          by: ({ task }) => -task.since,
          cell: ({ task }) => <Ago at={task.since} />,
        },
      ]}
    />
  );
}

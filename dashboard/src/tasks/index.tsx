import { TERMINAL_STATES, taskHealth } from "../health";
import { connection, nodes, currentTasksByService, tasks } from "../live";
import type { PageProps } from "../router";
import type { Task } from "../state";
import { SegmentedControl } from "../ui/segmented-control";
import { EmptyState } from "../ui/empty-state";
import { SearchField, searchText } from "../ui/search-field";
import { LoadingPage } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { formatCount } from "../ui/units";
import { TaskDetail } from "./detail";
import { TaskTable } from "./list";

const FILTERS: Record<string, { title: string; tasks: () => Task[] }> = {
  "": { title: "Current", tasks: () => [...currentTasksByService.value.values()].flat() },
  wrong: {
    title: "Unhealthy",
    tasks: () =>
      FILTERS[""]!.tasks().filter((task) =>
        ["bad", "warn"].includes(taskHealth(task, nodes.value.get(task.node)).tone),
      ),
  },
  waiting: { title: "Pending", tasks: () => FILTERS[""]!.tasks().filter((task) => !task.node) },
  ended: { title: "Exited", tasks: () => [...tasks.value.values()].filter((task) => TERMINAL_STATES.has(task.state)) },
};

export default function Tasks({ segments: [id], query }: PageProps) {
  if (connection.value.state === "waiting") return <LoadingPage title="Tasks" />;
  const task = id === undefined ? undefined : tasks.value.get(id);
  if (task) return <TaskDetail key={task.id} task={task} />;
  const selected = query.get("state") ?? "";
  const list = (FILTERS[selected] ?? FILTERS[""]!).tasks();
  return (
    <>
      <PageHeader title="Tasks" note={<span class="hint">{formatCount(list.length, "task")}</span>}>
        <SegmentedControl
          label="Filter by state"
          name="state"
          options={Object.entries(FILTERS).map(([name, { title }]) => [name, title])}
        />
        <SearchField label="Search tasks" />
      </PageHeader>
      {id !== undefined && <EmptyState title="Task not found" />}
      {list.length ? <TaskTable tasks={list} search={searchText()} /> : <EmptyState title="No matching tasks" />}
    </>
  );
}

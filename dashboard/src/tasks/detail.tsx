import { taskHealth } from "../health";
import { nodes, services, tasksOfService } from "../live";
import { link } from "../router";
import { can } from "../session";
import type { Task } from "../state";
import { Facts } from "../ui/facts";
import { Head } from "../ui/head";
import { Mark } from "../ui/mark";
import { taskName } from "../ui/names";
import { Notice } from "../ui/notice";
import { Ago } from "../ui/time";
import { TaskCharts } from "../usage/charts";
import { TaskTable } from "./list";

/** Returns the other tasks of the same slot, newest first. */
function siblings(task: Task): Task[] {
  const place = (one: Task): string | number => one.slot || one.node;
  return (tasksOfService.value.get(task.service) ?? [])
    .filter((other) => other.id !== task.id && place(other) === place(task))
    .sort((a, b) => b.created - a.created);
}

export function Detail({ task }: { task: Task }) {
  const [service, node] = [services.value.get(task.service), nodes.value.get(task.node)];
  const { tone, word, why } = taskHealth(task, node);
  const others = siblings(task);
  return (
    <>
      <Head
        title={taskName(task, services.value, nodes.value)}
        above={[
          { title: "Tasks", href: link("tasks") },
          ...(service ? [{ title: service.name, href: link("services", service.id) }] : []),
        ]}
        note={<Mark tone={tone}>{word}</Mark>}
      >
        <a class="button" href={link("logs", { task: task.id })}>
          Logs
        </a>
        {task.state === "running" && can("POST /containers/{id}/exec") && (
          <a class="button" href={link("terminal", { task: task.id })}>
            Terminal
          </a>
        )}
      </Head>
      {why && <Notice tone={tone}>{why}</Notice>}
      <Facts
        of={[
          ["Node", node && <a href={link("nodes", node.id)}>{node.name}</a>],
          ["In this state", <Ago at={task.since} />],
          ["Created", <Ago at={task.created} />],
          ["Id", <span class="mono">{task.id}</span>],
          ["Container", task.container && <span class="mono">{task.container.slice(0, 12)}</span>],
        ]}
      />
      {task.state === "running" && <TaskCharts tasks={[task.id]} />}
      {others.length > 0 && (
        <section>
          <div class="section-head">
            <h2>Before and after it</h2>
          </div>
          <TaskTable of={others} />
        </section>
      )}
    </>
  );
}

import type { Finding } from "../findings/finding";
import { FindingNotices } from "../findings/list";
import { findingsOf } from "../findings/store";
import { taskHealth } from "../health";
import { isTaskRunning, nodes, services } from "../live";
import { pageUrl } from "../router";
import { canCall } from "../session";
import type { Service, Task } from "../state";
import { PropertyList } from "../ui/property-list";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { taskName } from "../ui/names";
import { RelativeTime } from "../ui/time";
import { TaskCharts } from "../usage/charts";
import { TaskTable } from "./list";
import { findSlotSiblings, taskLogUrl } from "./log-links";

/** Returns the service's finding about a denied pull, if that is why this task has not started. */
function findDeniedPulls(task: Task, service: Service | undefined): Finding[] {
  const hasNotStarted = task.state === "rejected" || task.retrying;
  if (!service || !hasNotStarted || task.version !== service.version) return [];
  return findingsOf("service", service.name).filter(({ Cause }) => Cause?.Kind === "pull_denied");
}

export function TaskDetail({ task }: { task: Task }) {
  const [service, node] = [services.value.get(task.service), nodes.value.get(task.node)];
  const health = taskHealth(task, node);
  const others = findSlotSiblings(task);
  return (
    <>
      <PageHeader
        title={taskName(task, services.value, nodes.value)}
        breadcrumbs={[
          { title: "Tasks", href: pageUrl("tasks") },
          ...(service ? [{ title: service.name, href: pageUrl("services", service.id) }] : []),
        ]}
        note={<Status tone={health.tone}>{health.label}</Status>}
      >
        <a class="button" href={taskLogUrl(task)}>
          Logs
        </a>
        {isTaskRunning(task) && canCall("POST /containers/{id}/exec") && (
          <a class="button" href={pageUrl("terminal", { task: task.id })}>
            Terminal
          </a>
        )}
      </PageHeader>
      <FindingNotices health={{ ...health, findings: findDeniedPulls(task, service) }} />
      <PropertyList
        items={[
          ["Node", node && <a href={pageUrl("nodes", node.id)}>{node.name}</a>],
          ["State changed", <RelativeTime at={task.since} />],
          ["Stopped because", task.error && task.stopped_because], // otherwise, the notice has it
          ["Created", <RelativeTime at={task.created} />],
          ["ID", <span class="mono">{task.id}</span>],
          ["Container", task.container && <span class="mono">{task.container.slice(0, 12)}</span>],
        ]}
      />
      {task.state === "running" && <TaskCharts tasks={[task.id]} />}
      {others.length > 0 && (
        <section>
          <div class="section-header">
            <h2>Other tasks in this slot</h2>
          </div>
          <TaskTable tasks={others} />
        </section>
      )}
    </>
  );
}

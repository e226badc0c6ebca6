import { useRef } from "preact/hooks";
import { connection, services, tasks } from "../live";
import { type PageProps, pageUrl, replaceUrl } from "../router";
import { EmptyState } from "../ui/empty-state";
import { PageHeader } from "../ui/page-header";
import { TaskSelector, STACK_PREFIX } from "../ui/task-selector";
import { LogPanel, type LogTarget } from "./panel";
import "./logs.css";

const ACTIVE_STATES = ["starting", "running"];

/** Shows the logs selected by `?stack=NAME`, `?service=ID`, `?task=ID` or `?container=ID`. */
export default function Logs({ query }: PageProps) {
  const param = (name: string): string => query.get(name) ?? "";
  const [stack, task, container] = [param("stack"), param("task"), param("container")];
  const service = param("service") || (tasks.value.get(task)?.service ?? "");
  const key = container || task || stack || service;
  const target = useRef<{ key: string; value: LogTarget } | null>(null); // retained after the source is removed
  if (target.current?.key !== key) {
    const value = resolveLogTarget(stack, service, task, container);
    target.current = value && { key, value };
  }
  const pick = (service: string, task: string): void => {
    if (service.startsWith(STACK_PREFIX)) replaceUrl(pageUrl("logs", { stack: service.slice(STACK_PREFIX.length) }));
    else replaceUrl(pageUrl("logs", { ...(service && { service }), ...(task && { task }) }));
  };
  return (
    <div class="logs">
      <PageHeader title="Logs">
        <TaskSelector
          allowStack
          service={stack ? STACK_PREFIX + stack : service}
          task={task}
          allTasksLabel="All tasks"
          onSelect={pick}
        />
      </PageHeader>
      {target.current ? (
        <LogPanel key={key} {...target.current.value} />
      ) : key && connection.value.state === "waiting" ? null : (
        <EmptyState title={key ? "Service not found" : "Select a stack or service"}>
          Logs from its tasks stream here in real time.
        </EmptyState>
      )}
    </div>
  );
}

export function resolveLogTarget(stack: string, service: string, task: string, container: string): LogTarget | null {
  const logPath = (...parts: string[]): string => `/${[...parts.map(encodeURIComponent), "logs"].join("/")}`;
  if (container)
    return { name: container, path: logPath("containers", container), services: [], isComplete: () => true };
  const matching = [...services.value.values()].filter(({ id, stack: serviceStack }) =>
    stack ? serviceStack === stack : id === service,
  );
  const isComplete = (): boolean => !ACTIVE_STATES.includes(tasks.peek().get(task)?.state ?? "");
  if (task) return { name: matching[0]?.name ?? task, path: logPath("tasks", task), services: [], isComplete };
  if (!matching.length) return null;
  const path = stack ? logPath("shoal", "v1", "cluster", "stacks", stack) : logPath("services", service);
  const name = stack || matching[0]!.name;
  return { name, path, services: matching, scope: stack ? { stack } : { service: name }, isComplete: () => false };
}

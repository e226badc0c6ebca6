import { useRef } from "preact/hooks";
import { connection, services, tasks } from "../live";
import type { PageProps } from "../pages";
import { link, replace } from "../router";
import { Empty } from "../ui/empty";
import { Head } from "../ui/head";
import { Pick, STACK } from "../ui/pick";
import { Log, type Subject } from "./log";
import "./logs.css";

const RUNS = ["starting", "running"];

/** Shows the logs selected by `?stack=NAME`, `?service=ID`, `?task=ID` or `?container=ID`. */
export default function Logs({ query }: PageProps) {
  const said = (name: string): string => query.get(name) ?? "";
  const [stack, task, container] = [said("stack"), said("task"), said("container")];
  const service = said("service") || (tasks.value.get(task)?.service ?? "");
  const key = container || task || stack || service;
  const subject = useRef<{ key: string; found: Subject } | null>(null); // retained after the source is removed
  if (subject.current?.key !== key) {
    const found = subjectOf(stack, service, task, container);
    subject.current = found && { key, found };
  }
  const pick = (service: string, task: string): void => {
    if (service.startsWith(STACK)) replace(link("logs", { stack: service.slice(STACK.length) }));
    else replace(link("logs", { ...(service && { service }), ...(task && { task }) }));
  };
  return (
    <div class="logs">
      <Head title="Logs">
        <Pick whole service={stack ? STACK + stack : service} task={task} all="All tasks" onPick={pick} />
      </Head>
      {subject.current ? (
        <Log key={key} {...subject.current.found} />
      ) : key && connection.value.state === "waiting" ? null : (
        <Empty title={key ? "There is no such service" : "Choose a stack or a service"}>
          Its tasks' lines appear here as they write them.
        </Empty>
      )}
    </div>
  );
}

function subjectOf(stack: string, service: string, task: string, container: string): Subject | null {
  const log = (...parts: string[]): string => `/${[...parts.map(encodeURIComponent), "logs"].join("/")}`;
  if (container) return { name: container, path: log("containers", container), services: [], over: () => true };
  const all = [...services.value.values()].filter(({ id, stack: own }) => (stack ? own === stack : id === service));
  const over = (): boolean => !RUNS.includes(tasks.peek().get(task)?.state ?? "");
  if (task) return { name: all[0]?.name ?? task, path: log("tasks", task), services: [], over };
  if (!all.length) return null;
  const path = stack ? log("shoal", "v1", "cluster", "stacks", stack) : log("services", service);
  return { name: stack || all[0]!.name, path, services: all, over: () => false };
}

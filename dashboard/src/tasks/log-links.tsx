/** Leads from a crash to the task whose log has its cause. */
import { services, stacks, tasksByService } from "../live";
import { pageUrl } from "../router";
import type { Task } from "../state";

const newestFirst = (a: Task, b: Task): number => b.created - a.created;
const hasCrashed = ({ state, container }: Task): boolean => state === "failed" && container !== "";

/** Returns the other tasks of the same slot, newest first. */
export function findSlotSiblings(task: Task): Task[] {
  const slotKey = (task: Task): string | number => task.slot || task.node;
  return (tasksByService.value.get(task.service) ?? [])
    .filter((other) => other.id !== task.id && slotKey(other) === slotKey(task))
    .sort(newestFirst);
}

/** A task that waits to replace a failed one has no output yet, so its link leads to that task. */
export function taskLogUrl(task: Task): string {
  const crashed = task.retrying ? findSlotSiblings(task).find(hasCrashed) : undefined;
  return pageUrl("logs", { task: (crashed ?? task).id });
}

/** Links to the log of the latest crash since the stack's current revision was deployed, if there has been one. */
export function CrashLogLink({ stack }: { stack: string }) {
  const deployedAt = stacks.value.get(stack)?.at ?? 0;
  const [crashed] = [...services.value.values()]
    .filter((service) => service.stack === stack)
    .flatMap(({ id }) => tasksByService.value.get(id) ?? [])
    .filter((task) => hasCrashed(task) && task.since >= deployedAt)
    .sort(newestFirst);
  if (!crashed) return null;
  return <a href={pageUrl("logs", { task: crashed.id })}>Show the log</a>;
}

/** Pure functions that compare an update's canary tasks with the tasks of the previous version. */
import type { Service, Task } from "../state";
import { groupBySlot } from "./slots";

export interface VersionGroup {
  name: string;
  running: Task[];
  failed: number; // since the update started
  restarted: number; // tasks that replaced a task of the same version
}

export function compareVersions(service: Service, tasks: readonly Task[]): VersionGroup[] {
  const since = service.trial?.since ?? 0;
  const isNew = (task: Task): boolean => task.version === service.version && task.created >= since;
  const summarize = (name: string, members: readonly Task[]): VersionGroup => ({
    name,
    running: members.filter(({ state, desired }) => state === "running" && desired === "running"),
    failed: members.filter((task) => ["failed", "rejected"].includes(task.state) && task.since >= since).length,
    restarted: groupBySlot(members).reduce(
      (sum, slot) => sum + slot.tasks.slice(1).filter((task) => task.created >= since).length,
      0,
    ),
  });
  return [
    summarize("New", tasks.filter(isNew)),
    summarize(
      "Previous",
      tasks.filter((task) => !isNew(task)),
    ),
  ];
}

/** Pure functions that compare an update's canary tasks with the tasks of the previous version. */
import type { Service, Task } from "../state";
import { slots } from "./spans";

export interface Side {
  name: string;
  running: Task[];
  failed: number; // since the update started
  restarted: number; // tasks that replaced a task of the same version
}

export function sides(service: Service, tasks: readonly Task[]): Side[] {
  const since = service.trial?.since ?? 0;
  const isNew = (task: Task): boolean => task.version === service.version && task.created >= since;
  const side = (name: string, all: readonly Task[]): Side => ({
    name,
    running: all.filter(({ state, desired }) => state === "running" && desired === "running"),
    failed: all.filter((task) => ["failed", "rejected"].includes(task.state) && task.since >= since).length,
    restarted: slots(all).reduce((sum, slot) => sum + slot.tasks.slice(1).filter((t) => t.created >= since).length, 0),
  });
  return [
    side("New", tasks.filter(isNew)),
    side(
      "Before",
      tasks.filter((task) => !isNew(task)),
    ),
  ];
}

/** Pure functions that lay out a service's task timeline, with one row per slot and one bar per task. */
import { taskHealth } from "../health";
import type { Node, Task } from "../state";
import type { Tone } from "../ui/status";

export interface Bar {
  task: Task;
  tone: Tone;
  left: number; // `left` and `width` are relative to the displayed time range
  width: number;
}

export interface Slot {
  key: string;
  current: Task; // the newest, unless a rollback has kept its predecessor running
  tasks: Task[]; // oldest first
}

export const TIME_RANGES: [string, number][] = [
  ["10 minutes", 600],
  ["hour", 3600],
  ["6 hours", 21600],
  ["day", 86400],
  ["week", 604800],
  ["month", 2592000],
];

const STOPPED_STATES = new Set(["shutdown", "orphaned", "remove"]); // states of tasks that were stopped

export function groupBySlot(tasks: readonly Task[]): Slot[] {
  const bySlot = new Map<string, Task[]>();
  for (const task of tasks) {
    const key = task.slot ? String(task.slot) : task.node;
    const existing = bySlot.get(key);
    if (existing) existing.push(task);
    else bySlot.set(key, [task]);
  }
  const rows = [...bySlot].map(([key, slotTasks]) => {
    slotTasks.sort((a, b) => a.created - b.created);
    const current = slotTasks.findLast(({ desired }) => !STOPPED_STATES.has(desired)) ?? slotTasks.at(-1)!;
    return { key, current, tasks: slotTasks };
  });
  return rows.sort((a, b) => a.current.slot - b.current.slot || a.key.localeCompare(b.key));
}

/** Returns the current task of each slot, unless it was stopped. */
export const currentTasks = (tasks: readonly Task[]): Task[] =>
  groupBySlot(tasks).flatMap(({ current }) => (STOPPED_STATES.has(current.state) ? [] : [current]));

/** Returns the shortest time range, in seconds, that includes the creation of the newest task. */
export function defaultRange(tasks: readonly Task[], now: number): number {
  const newest = Math.max(...tasks.map((task) => task.created));
  return (TIME_RANGES.find(([, seconds]) => seconds > (now - newest) * 1.5) ?? TIME_RANGES.at(-1)!)[1];
}

export function layoutBars(slot: Slot, node: (task: Task) => Node | undefined, now: number, range: number): Bar[] {
  const start = now - range;
  return slot.tasks.flatMap((task) => {
    const { tone } = taskHealth(task, node(task));
    const ended = ["bad", "off"].includes(tone) && task.state !== "running";
    const end = ended ? Math.min(task.since, now) : now;
    if (end < start) return [];
    const left = Math.max((task.created - start) / range, 0);
    return [{ task, tone, left, width: Math.max((end - start) / range - left, 0) }];
  });
}

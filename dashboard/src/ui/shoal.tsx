import { signal } from "@preact/signals";
import { memo } from "preact/compat";
import { useMemo } from "preact/hooks";
import { taskHealth } from "../health";
import { nodes, services } from "../live";
import { go, link } from "../router";
import type { Node, Task } from "../state";
import type { Tone } from "./mark";
import { taskName } from "./names";

/*
 * Each task is a 12 by 10 fish; tones other than `good` have distinct shapes. All tasks of a tone share one SVG path,
 * so 10,000 render quickly.
 */
const [WIDE, HIGH] = [12, 10];
const SHAPES: Record<Tone, string> = {
  good: "m11 5q-3.5-5-7-.9l-2.7-2.1v6l2.7-2.1q3.5 4.1 7-.9z",
  busy: "m6 2.2a2.8 2.8 0 1 0 .01 0zm0 1.6a1.2 1.2 0 1 1-.01 0z",
  warn: "m6 .8l4.6 8.2h-9.2z",
  bad: "m6 .2l4.8 4.8-4.8 4.8-4.8-4.8z",
  off: "m6 3.7a1.3 1.3 0 1 0 .01 0z",
};
const TONES = Object.keys(SHAPES) as Tone[];

interface Pointed {
  task: Task;
  x: number;
  y: number;
}

/** The hovered task. All tasks of its service are highlighted. */
const pointed = signal<Pointed | null>(null);

const at = (index: number, columns: number): string =>
  `M${(index % columns) * WIDE} ${Math.floor(index / columns) * HIGH}`;

function Lit({ tasks, columns }: { tasks: readonly Task[]; columns: number }) {
  const service = pointed.value?.task.service;
  if (!service) return null;
  const path = tasks
    .map((task, index) => (task.service === service ? `${at(index, columns)}h12v10h-12z` : ""))
    .join("");
  return path ? <path class="lit" d={path} /> : null;
}

interface Props {
  tasks: readonly Task[];
  columns: number;
  node?: Node | undefined;
}

/** Renders tasks as rows of small marks, in the given order. */
export const Shoal = memo(function Shoal({ tasks, columns, node }: Props) {
  const [paths, label] = useMemo(() => {
    const drawn: Partial<Record<Tone, string>> = {};
    const counts = new Map<string, number>();
    tasks.forEach((task, index) => {
      const { tone, word } = taskHealth(task, node);
      drawn[tone] = (drawn[tone] ?? "") + at(index, columns) + SHAPES[tone];
      counts.set(word, (counts.get(word) ?? 0) + 1);
    });
    return [drawn, [...counts].map(([word, number]) => `${number} ${word}`).join(", ") || "no tasks"];
  }, [tasks, columns, node]);
  const rows = Math.max(Math.ceil(tasks.length / columns), 1);
  const find = (event: MouseEvent): Task | undefined => {
    const box = (event.currentTarget as Element).getBoundingClientRect();
    const column = Math.floor(((event.clientX - box.left) / box.width) * columns);
    return tasks[Math.floor(((event.clientY - box.top) / box.height) * rows) * columns + column];
  };
  const point = (event: MouseEvent): void => {
    const task = find(event);
    if (task?.id !== pointed.value?.task.id) pointed.value = task ? { task, x: event.clientX, y: event.clientY } : null;
  };
  return (
    <svg
      class="shoal"
      viewBox={`0 0 ${columns * WIDE} ${rows * HIGH}`}
      role="img"
      aria-label={label}
      onMouseMove={point}
      onMouseLeave={() => (pointed.value = null)}
      onClick={(event) => {
        const task = find(event);
        pointed.value = null;
        if (task) go(link("tasks", task.id));
      }}
    >
      <Lit tasks={tasks} columns={columns} />
      {TONES.map((tone) => paths[tone] && <path key={tone} class={tone} d={paths[tone]} />)}
    </svg>
  );
});

/** Renders the tooltip for the hovered task. Mount it once on each page that uses `Shoal`. */
export function ShoalTip() {
  const now = pointed.value;
  if (!now) return null;
  const { tone, word, why } = taskHealth(now.task, nodes.value.get(now.task.node));
  const left = now.x > innerWidth / 2;
  return (
    <div class={`tip ${left ? "left" : ""}`} style={{ left: `${now.x}px`, top: `${now.y}px` }}>
      <strong>{taskName(now.task, services.value, nodes.value)}</strong> <span class={tone}>{word}</span>
      {why && <p>{why}</p>}
    </div>
  );
}

import { signal } from "@preact/signals";
import { memo } from "preact/compat";
import { useMemo } from "preact/hooks";
import { taskHealth } from "../health";
import { nodes, services } from "../live";
import { navigate, pageUrl } from "../router";
import type { Node, Task } from "../state";
import type { Tone } from "./status";
import { taskName } from "./names";

/*
 * Each task is a 12 by 10 fish; tones other than `good` have distinct shapes. All tasks of a tone share one SVG path,
 * so 10,000 render quickly.
 */
const [CELL_WIDTH, CELL_HEIGHT] = [12, 10];
const SHAPES: Record<Tone, string> = {
  good: "m11 5q-3.5-5-7-.9l-2.7-2.1v6l2.7-2.1q3.5 4.1 7-.9z",
  busy: "m6 2.2a2.8 2.8 0 1 0 .01 0zm0 1.6a1.2 1.2 0 1 1-.01 0z",
  warn: "m6 .8l4.6 8.2h-9.2z",
  bad: "m6 .2l4.8 4.8-4.8 4.8-4.8-4.8z",
  off: "m6 3.7a1.3 1.3 0 1 0 .01 0z",
};
const TONES = Object.keys(SHAPES) as Tone[];

interface HoveredTask {
  task: Task;
  x: number;
  y: number;
}

/** The hovered task. All tasks of its service are highlighted. */
const hovered = signal<HoveredTask | null>(null);

const moveToCell = (index: number, columns: number): string =>
  `M${(index % columns) * CELL_WIDTH} ${Math.floor(index / columns) * CELL_HEIGHT}`;

function ServiceHighlight({ tasks, columns }: { tasks: readonly Task[]; columns: number }) {
  const service = hovered.value?.task.service;
  if (!service) return null;
  const path = tasks
    .map((task, index) => (task.service === service ? `${moveToCell(index, columns)}h12v10h-12z` : ""))
    .join("");
  return path ? <path class="highlight" d={path} /> : null;
}

interface Props {
  tasks: readonly Task[];
  columns: number;
  node?: Node | undefined;
}

/** Renders tasks as rows of small marks, in the given order. */
export const TaskGrid = memo(function TaskGrid({ tasks, columns, node }: Props) {
  const [paths, description] = useMemo(() => {
    const pathsByTone: Partial<Record<Tone, string>> = {};
    const counts = new Map<string, number>();
    tasks.forEach((task, index) => {
      const { tone, label } = taskHealth(task, node);
      pathsByTone[tone] = (pathsByTone[tone] ?? "") + moveToCell(index, columns) + SHAPES[tone];
      counts.set(label, (counts.get(label) ?? 0) + 1);
    });
    return [pathsByTone, [...counts].map(([label, number]) => `${number} ${label}`).join(", ") || "no tasks"];
  }, [tasks, columns, node]);
  const rows = Math.max(Math.ceil(tasks.length / columns), 1);
  const taskAtPointer = (event: MouseEvent): Task | undefined => {
    const box = (event.currentTarget as Element).getBoundingClientRect();
    const column = Math.floor(((event.clientX - box.left) / box.width) * columns);
    return tasks[Math.floor(((event.clientY - box.top) / box.height) * rows) * columns + column];
  };
  const onMouseMove = (event: MouseEvent): void => {
    const task = taskAtPointer(event);
    if (task?.id !== hovered.value?.task.id) hovered.value = task ? { task, x: event.clientX, y: event.clientY } : null;
  };
  return (
    <svg
      class="task-grid"
      viewBox={`0 0 ${columns * CELL_WIDTH} ${rows * CELL_HEIGHT}`}
      role="img"
      aria-label={description}
      onMouseMove={onMouseMove}
      onMouseLeave={() => (hovered.value = null)}
      onClick={(event) => {
        const task = taskAtPointer(event);
        hovered.value = null;
        if (task) navigate(pageUrl("tasks", task.id));
      }}
    >
      <ServiceHighlight tasks={tasks} columns={columns} />
      {TONES.map((tone) => paths[tone] && <path key={tone} class={tone} d={paths[tone]} />)}
    </svg>
  );
});

/** Renders the tooltip for the hovered task. Mount it once on each page that uses `TaskGrid`. */
export function TaskTooltip() {
  const current = hovered.value;
  if (!current) return null;
  const { tone, label, reason } = taskHealth(current.task, nodes.value.get(current.task.node));
  const left = current.x > innerWidth / 2;
  return (
    <div class={`tooltip ${left ? "left" : ""}`} style={{ left: `${current.x}px`, top: `${current.y}px` }}>
      <strong>{taskName(current.task, services.value, nodes.value)}</strong> <span class={tone}>{label}</span>
      {reason && <p>{reason}</p>}
    </div>
  );
}

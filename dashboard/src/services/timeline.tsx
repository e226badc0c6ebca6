import { useState } from "preact/hooks";
import { taskHealth } from "../health";
import { nodes, services, isTaskRunning } from "../live";
import { pageUrl } from "../router";
import { canCall } from "../session";
import type { Task } from "../state";
import { taskLogUrl } from "../tasks/log-links";
import { Icon } from "../ui/icon";
import { taskName } from "../ui/names";
import { Table } from "../ui/table";
import { RelativeTime, now } from "../ui/time";
import { TIME_RANGES, type Slot, layoutBars, defaultRange, groupBySlot } from "./slots";

const nodeOf = (task: Task) => nodes.value.get(task.node);

function SlotHistory({ slot, range }: { slot: Slot; range: number }) {
  return (
    <div class="services-strip">
      {layoutBars(slot, nodeOf, now.value, range).map(({ task, tone, left, width }) => (
        <a
          key={task.id}
          class={tone}
          href={pageUrl("tasks", task.id)}
          tabIndex={-1}
          title={[taskHealth(task, nodeOf(task)).label, task.error || task.stopped_because].filter(Boolean).join(": ")}
          style={{ left: `${left * 100}%`, width: `${width * 100}%` }}
        />
      ))}
    </div>
  );
}

/** Shows the task history of each slot. */
export function Timeline({ tasks }: { tasks: readonly Task[] }) {
  const [selected, setSelected] = useState<number | null>(null);
  const range = selected ?? defaultRange(tasks, now.value);
  const name = (task: Task): string => taskName(task, services.value, nodes.value);
  return (
    <section>
      <div class="section-header">
        <h2>Task history</h2>
        <label class="inline hint">
          Last
          <select value={range} onChange={(event) => setSelected(Number(event.currentTarget.value))}>
            {TIME_RANGES.map(([title, seconds]) => (
              <option key={seconds} value={seconds}>
                {title}
              </option>
            ))}
          </select>
        </label>
      </div>
      <Table
        label="Task history by slot"
        rows={groupBySlot(tasks)}
        rowKey={(slot) => slot.key}
        columns={[
          {
            title: "Task",
            width: "22%",
            cell: ({ current }) => <a href={pageUrl("tasks", current.id)}>{name(current)}</a>,
          },
          { title: "History", width: "26%", cell: (slot) => <SlotHistory slot={slot} range={range} /> },
          { title: "State", status: ({ current }) => taskHealth(current, nodeOf(current)) },
          {
            title: "Node",
            width: "13%",
            minViewport: "half",
            cell: ({ current }) =>
              nodeOf(current) && <a href={pageUrl("nodes", current.node)}>{nodeOf(current)?.name}</a>,
          },
          {
            title: "Changed",
            width: "108px",
            minViewport: "wide",
            cell: ({ current }) => <RelativeTime at={current.since} />,
          },
          {
            title: "Actions",
            width: "84px",
            minViewport: "half",
            cell: ({ current }) => (
              <>
                <a class="icon-link" href={taskLogUrl(current)} aria-label={`Logs of ${name(current)}`} title="Logs">
                  <Icon name="logs" />
                </a>
                {isTaskRunning(current) && canCall("POST /containers/{id}/exec") && (
                  <a
                    class="icon-link"
                    href={pageUrl("terminal", { task: current.id })}
                    aria-label={`Terminal in ${name(current)}`}
                    title="Terminal"
                  >
                    <Icon name="terminal" />
                  </a>
                )}
              </>
            ),
          },
        ]}
      />
    </section>
  );
}

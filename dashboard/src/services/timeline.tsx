import { useState } from "preact/hooks";
import { taskHealth } from "../health";
import { nodes, services } from "../live";
import { link } from "../router";
import { can } from "../session";
import type { Task } from "../state";
import { Icon } from "../ui/icon";
import { Reasoned } from "../ui/mark";
import { taskName } from "../ui/names";
import { Table } from "../ui/table";
import { Ago, now } from "../ui/time";
import { RANGES, type Slot, bars, fitting, slots } from "./spans";

const nodeOf = (task: Task) => nodes.value.get(task.node);

function Strip({ slot, range }: { slot: Slot; range: number }) {
  return (
    <div class="services-strip">
      {bars(slot, nodeOf, now.value, range).map(({ task, tone, left, width }) => (
        <a
          key={task.id}
          class={tone}
          href={link("tasks", task.id)}
          tabIndex={-1}
          title={[taskHealth(task, nodeOf(task)).word, task.error].filter(Boolean).join(": ")}
          style={{ left: `${left * 100}%`, width: `${width * 100}%` }}
        />
      ))}
    </div>
  );
}

/** Shows the task history of each slot. */
export function Timeline({ tasks }: { tasks: readonly Task[] }) {
  const [chosen, choose] = useState<number | null>(null);
  const range = chosen ?? fitting(tasks, now.value);
  const name = (task: Task): string => taskName(task, services.value, nodes.value);
  return (
    <section>
      <div class="section-head">
        <h2>Tasks over time</h2>
        <label class="inline hint">
          Last
          <select value={range} onChange={(event) => choose(Number(event.currentTarget.value))}>
            {RANGES.map(([title, seconds]) => (
              <option key={seconds} value={seconds}>
                {title}
              </option>
            ))}
          </select>
        </label>
      </div>
      <Table
        label="Tasks over time, by slot"
        rows={slots(tasks)}
        id={(slot) => slot.key}
        columns={[
          {
            title: "Task",
            width: "22%",
            cell: ({ newest }) => <a href={link("tasks", newest.id)}>{name(newest)}</a>,
          },
          { title: "History", width: "30%", cell: (slot) => <Strip slot={slot} range={range} /> },
          { title: "State", cell: ({ newest }) => <Reasoned {...taskHealth(newest, nodeOf(newest))} /> },
          {
            title: "Node",
            width: "13%",
            show: "half",
            cell: ({ newest }) => nodeOf(newest) && <a href={link("nodes", newest.node)}>{nodeOf(newest)?.name}</a>,
          },
          { title: "Since", width: "64px", show: "wide", cell: ({ newest }) => <Ago at={newest.since} /> },
          {
            title: "Look",
            width: "84px",
            show: "half",
            cell: ({ newest }) => (
              <>
                <a
                  class="tool"
                  href={link("logs", { task: newest.id })}
                  aria-label={`Logs of ${name(newest)}`}
                  title="Logs"
                >
                  <Icon name="logs" />
                </a>
                {newest.state === "running" && can("POST /containers/{id}/exec") && (
                  <a
                    class="tool"
                    href={link("terminal", { task: newest.id })}
                    aria-label={`Terminal in ${name(newest)}`}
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

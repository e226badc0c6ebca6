import { useMemo } from "preact/hooks";
import { nodes, services, tasksOfService } from "../live";
import type { Service, Task } from "../state";

const order = new Intl.Collator(undefined, { numeric: true });
const MOST = 300; // maximum tasks listed; the service page shows all

/** Prefix of option values that select a whole stack. */
export const STACK = "stack:";

interface Props {
  service: string;
  task: string;
  /** The label of the first task option, such as "All tasks". Its value is "". */
  all: string;
  /** Whether a whole stack can be selected. */
  whole?: boolean;
  /** Whether to list only running tasks. */
  running?: boolean;
  onPick: (service: string, task: string) => void;
}

/** Renders selectors for a service and one of its tasks. */
export function Pick({ service, task, all, whole = false, running = false, onPick }: Props) {
  const stacks = useMemo(() => groupsOf(services.value.values()), [services.value]);
  const tasks = useMemo(() => listed(service, task, running), [tasksOfService.value, service, task, running]);
  return (
    <>
      <select aria-label="Service" value={service} onChange={(event) => onPick(event.currentTarget.value, "")}>
        <option value="">Choose a service…</option>
        {stacks.map(([stack, members]) => (
          <optgroup key={stack} label={stack || "Without a stack"}>
            {whole && stack && <option value={STACK + stack}>All of {stack}</option>}
            {members.map(({ id, name }) => (
              <option key={id} value={id}>
                {name}
              </option>
            ))}
          </optgroup>
        ))}
      </select>
      <select
        aria-label="Task"
        value={task}
        disabled={!service || service.startsWith(STACK)}
        onChange={(event) => onPick(service, event.currentTarget.value)}
      >
        <option value="">{all}</option>
        {tasks.map((one) => (
          <option key={one.id} value={one.id}>
            {`${one.slot || ""} on ${nodes.value.get(one.node)?.name ?? "no node"}: ${one.state}`.trim()}
          </option>
        ))}
      </select>
    </>
  );
}

function groupsOf(all: Iterable<Service>): [string, Service[]][] {
  const found = new Map<string, Service[]>();
  for (const service of [...all].sort((a, b) => order.compare(a.name, b.name))) {
    const stack = service.stack ?? "";
    found.set(stack, [...(found.get(stack) ?? []), service]);
  }
  return [...found].sort(([a], [b]) => order.compare(a, b));
}

/** Returns running tasks first, then sorts by slot and newest first. The selected task is always included. */
function listed(service: string, chosen: string, running: boolean): Task[] {
  const all = (tasksOfService.value.get(service) ?? []).filter(
    (task) => task.container && (!running || task.state === "running"),
  );
  const rank = (task: Task): number => Number(task.state !== "running");
  all.sort((a, b) => rank(a) - rank(b) || a.slot - b.slot || b.since - a.since);
  return all.filter((task, index) => index < MOST || task.id === chosen);
}

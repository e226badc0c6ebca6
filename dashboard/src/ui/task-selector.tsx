import { useMemo } from "preact/hooks";
import { isTaskRunning, nodes, services, tasksByService } from "../live";
import type { Service, Task } from "../state";

const collator = new Intl.Collator(undefined, { numeric: true });
const MAX_LISTED_TASKS = 300; // maximum tasks listed; the service page shows all

/** Prefix of option values that select a whole stack. */
export const STACK_PREFIX = "stack:";

interface Props {
  service: string;
  task: string;
  /** The label of the first task option, such as "All tasks". Its value is "". */
  allTasksLabel: string;
  /** Whether a whole stack can be selected. */
  allowStack?: boolean;
  /** Whether to list only running tasks. */
  runningOnly?: boolean;
  onSelect: (service: string, task: string) => void;
}

/** Renders selectors for a service and one of its tasks. */
export function TaskSelector({
  service,
  task,
  allTasksLabel,
  allowStack = false,
  runningOnly = false,
  onSelect,
}: Props) {
  const stacks = useMemo(() => groupByStack(services.value.values()), [services.value]);
  const tasks = useMemo(
    () => selectableTasks(service, task, runningOnly),
    [tasksByService.value, service, task, runningOnly],
  );
  return (
    <>
      <select aria-label="Service" value={service} onChange={(event) => onSelect(event.currentTarget.value, "")}>
        <option value="">Select a service…</option>
        {stacks.map(([stack, members]) => (
          <optgroup key={stack} label={stack || "No stack"}>
            {allowStack && stack && <option value={STACK_PREFIX + stack}>All services in {stack}</option>}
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
        disabled={!service || service.startsWith(STACK_PREFIX)}
        onChange={(event) => onSelect(service, event.currentTarget.value)}
      >
        <option value="">{allTasksLabel}</option>
        {tasks.map((option) => (
          <option key={option.id} value={option.id}>
            {`${option.slot || ""} on ${nodes.value.get(option.node)?.name ?? "no node"}: ${option.state}`.trim()}
          </option>
        ))}
      </select>
    </>
  );
}

function groupByStack(members: Iterable<Service>): [string, Service[]][] {
  const byStack = new Map<string, Service[]>();
  for (const service of [...members].sort((a, b) => collator.compare(a.name, b.name))) {
    const stack = service.stack ?? "";
    byStack.set(stack, [...(byStack.get(stack) ?? []), service]);
  }
  return [...byStack].sort(([a], [b]) => collator.compare(a, b));
}

/** Returns running tasks first, then sorts by slot and newest first. The selected task is always included. */
function selectableTasks(service: string, selected: string, runningOnly: boolean): Task[] {
  const candidates = (tasksByService.value.get(service) ?? []).filter(
    (task) => task.container && (!runningOnly || isTaskRunning(task)),
  );
  const rank = (task: Task): number => Number(task.state !== "running");
  candidates.sort((a, b) => rank(a) - rank(b) || a.slot - b.slot || b.since - a.since);
  return candidates.filter((task, index) => index < MAX_LISTED_TASKS || task.id === selected);
}

import { send } from "../api";
import { may } from "../session";
import type { Service, Task } from "../state";
import { Table } from "../ui/table";
import { act } from "../ui/toast";
import { size } from "../ui/units";
import { cores } from "../usage/charts";
import { useUsage } from "../usage/follow";
import { CPU, MEMORY } from "../usage/history";
import { type Side, sides } from "./sides";

const approve = (service: Service): Promise<boolean> =>
  act(
    () => send("POST", `/shoal/v1/cluster/services/${service.id}/approve`),
    `The other tasks of ${service.name} are updated, too.`,
  );

/** Shows a canary update with the metrics that the user needs to decide whether to continue it. */
export function Canary({ service, tasks }: { service: Service; tasks: readonly Task[] }) {
  const usage = useUsage();
  const mean = (side: Side, figure: typeof CPU | typeof MEMORY, show: (value: number) => string): string => {
    const known = side.running.flatMap(({ id }) => usage.last("tasks", id, figure) ?? []);
    return known.length ? show(known.reduce((sum, value) => sum + value, 0) / known.length) : "–";
  };
  return (
    <section aria-label="Canary">
      <div class="section-head">
        <h2>Canary</h2>
        {may(service.stack) && (
          <button class="primary" onClick={() => void approve(service)}>
            Approve
          </button>
        )}
      </div>
      <Table
        label="Versions side by side"
        rows={sides(service, tasks)}
        id={({ name }) => name}
        columns={[
          { title: "Version", cell: ({ name }) => name },
          { title: "Tasks", width: "14%", figure: true, cell: ({ running }) => running.length },
          { title: "Failed", width: "14%", figure: true, cell: ({ failed }) => failed },
          { title: "Restarted", width: "16%", figure: true, show: "half", cell: ({ restarted }) => restarted },
          { title: "CPU each", width: "20%", figure: true, cell: (side) => mean(side, CPU, cores) },
          { title: "Memory each", width: "20%", figure: true, cell: (side) => mean(side, MEMORY, size) },
        ]}
      />
    </section>
  );
}

import { sendJson } from "../api";
import { canManage } from "../session";
import type { Service, Task } from "../state";
import { ActionButton } from "../ui/action-button";
import { Table } from "../ui/table";
import { runWithToast } from "../ui/toast";
import { formatBytes } from "../ui/units";
import { formatCores } from "../usage/charts";
import { useUsage } from "../usage/use-usage";
import { CPU, MEMORY } from "../usage/buffer";
import { type VersionGroup, compareVersions } from "./versions";

export const approveUpdate = (service: Service): Promise<boolean> =>
  runWithToast(
    () => sendJson("POST", `/shoal/v1/cluster/services/${service.id}/approve`),
    `Approved. Updating the remaining tasks of ${service.name}.`,
  );

/** Shows a canary update with the metrics that the user needs to decide whether to continue it. */
export function Canary({ service, tasks }: { service: Service; tasks: readonly Task[] }) {
  const usage = useUsage();
  const mean = (group: VersionGroup, metric: typeof CPU | typeof MEMORY, format: (value: number) => string): string => {
    const values = group.running.flatMap(({ id }) => usage.latest("tasks", id, metric) ?? []);
    return values.length ? format(values.reduce((sum, value) => sum + value, 0) / values.length) : "–";
  };
  return (
    <section aria-label="Canary">
      <div class="section-header">
        <h2>Canary</h2>
        {canManage(service.stack) && (
          <ActionButton class="primary" onClick={() => approveUpdate(service)}>
            Approve
          </ActionButton>
        )}
      </div>
      <Table
        label="Version comparison"
        rows={compareVersions(service, tasks)}
        rowKey={({ name }) => name}
        columns={[
          { title: "Version", cell: ({ name }) => name },
          { title: "Tasks", width: "14%", numeric: true, cell: ({ running }) => running.length },
          { title: "Failed", width: "14%", numeric: true, cell: ({ failed }) => failed },
          { title: "Restarted", width: "16%", numeric: true, minViewport: "half", cell: ({ restarted }) => restarted },
          { title: "CPU per task", width: "20%", numeric: true, cell: (group) => mean(group, CPU, formatCores) },
          { title: "Memory per task", width: "20%", numeric: true, cell: (group) => mean(group, MEMORY, formatBytes) },
        ]}
      />
    </section>
  );
}

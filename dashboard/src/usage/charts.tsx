import { Chart } from "../ui/chart";
import { size } from "../ui/units";
import { useUsage } from "./follow";
import { CPU, DISK, FAILED, MEMORY, NETWORK, REFUSED, REQUESTS, WAIT } from "./history";

export const cores = (value: number): string => `${value < 10 ? value.toFixed(2) : value.toFixed(1)} cores`;
const speed = (value: number): string => `${size(value)}/s`;

/** The minimum top of each scale, in cores for CPU and in bytes otherwise. */
export const LEAST = { [CPU]: 0.1, [MEMORY]: 32 << 20, [NETWORK]: 64 << 10, [DISK]: 1 << 20 };

/** Charts the combined usage of the given tasks. */
export function TaskCharts({ tasks }: { tasks: readonly string[] }) {
  const usage = useUsage();
  return (
    <div class="charts">
      <Chart title="CPU" points={usage.sums("tasks", tasks, CPU)} show={cores} least={LEAST[CPU]} />
      <Chart title="Memory" points={usage.sums("tasks", tasks, MEMORY)} show={size} least={LEAST[MEMORY]} />
      <Chart title="Network" points={usage.sums("tasks", tasks, NETWORK)} show={speed} least={LEAST[NETWORK]} />
      <Chart title="Disk" points={usage.sums("tasks", tasks, DISK)} show={speed} least={LEAST[DISK]} />
    </div>
  );
}

/** Charts the combined usage of the given nodes against their capacity. */
export function NodeCharts({ nodes, cpus, memory }: { nodes: readonly string[]; cpus: number; memory: number }) {
  const usage = useUsage();
  return (
    <div class="charts">
      <Chart title="CPU" points={usage.sums("nodes", nodes, CPU)} show={cores} least={LEAST[CPU]} limit={cpus} />
      <Chart
        title="Memory"
        points={usage.sums("nodes", nodes, MEMORY)}
        show={size}
        least={LEAST[MEMORY]}
        limit={memory}
      />
    </div>
  );
}

/** Formats a per-second rate as `12/s` or `3/min`. */
export function often(rate: number): string {
  if (rate >= 9.95) return `${Math.round(rate).toLocaleString("en")}/s`;
  if (rate >= 1) return `${rate.toFixed(1)}/s`;
  return rate ? `${Math.max(1, Math.round(rate * 60))}/min` : "0";
}

const time = (seconds: number): string =>
  seconds < 1 ? `${Math.round(seconds * 1000)} ms` : `${seconds.toFixed(1)} s`;

/** Charts the HTTP requests to a service's web addresses. */
export function WebCharts({ service }: { service: string }) {
  const usage = useUsage();
  const points = (figure: 0 | 1 | 2 | 3) => usage.sums("web", [service], figure);
  return (
    <div class="charts">
      <Chart title="Requests" points={points(REQUESTS)} show={often} least={1} />
      <Chart title="4xx" points={points(REFUSED)} show={often} least={1} />
      <Chart title="5xx" points={points(FAILED)} show={often} least={1} />
      <Chart title="Time" points={points(WAIT)} show={time} least={0.1} />
    </div>
  );
}

import { Chart } from "../ui/chart";
import { formatBytes } from "../ui/units";
import { useUsage } from "./use-usage";
import { CPU, DISK, SERVER_ERRORS, MEMORY, NETWORK, CLIENT_ERRORS, REQUESTS, LATENCY } from "./buffer";

export const formatCores = (value: number): string => `${value < 10 ? value.toFixed(2) : value.toFixed(1)} cores`;
const formatThroughput = (value: number): string => `${formatBytes(value)}/s`;

/** The minimum top of each scale, in cores for CPU and in bytes otherwise. */
export const MIN_SCALE = { [CPU]: 0.1, [MEMORY]: 32 << 20, [NETWORK]: 64 << 10, [DISK]: 1 << 20 };

/** Charts the combined usage of the given tasks. */
export function TaskCharts({ tasks }: { tasks: readonly string[] }) {
  const usage = useUsage();
  return (
    <div class="charts">
      <Chart title="CPU" points={usage.sums("tasks", tasks, CPU)} format={formatCores} minScale={MIN_SCALE[CPU]} />
      <Chart
        title="Memory"
        points={usage.sums("tasks", tasks, MEMORY)}
        format={formatBytes}
        minScale={MIN_SCALE[MEMORY]}
      />
      <Chart
        title="Network"
        points={usage.sums("tasks", tasks, NETWORK)}
        format={formatThroughput}
        minScale={MIN_SCALE[NETWORK]}
      />
      <Chart
        title="Disk I/O"
        points={usage.sums("tasks", tasks, DISK)}
        format={formatThroughput}
        minScale={MIN_SCALE[DISK]}
      />
    </div>
  );
}

/** Charts the combined usage of the given nodes against their capacity. */
export function NodeCharts({ nodes, cpus, memory }: { nodes: readonly string[]; cpus: number; memory: number }) {
  const usage = useUsage();
  return (
    <div class="charts">
      <Chart
        title="CPU"
        points={usage.sums("nodes", nodes, CPU)}
        format={formatCores}
        minScale={MIN_SCALE[CPU]}
        limit={cpus}
      />
      <Chart
        title="Memory"
        points={usage.sums("nodes", nodes, MEMORY)}
        format={formatBytes}
        minScale={MIN_SCALE[MEMORY]}
        limit={memory}
      />
    </div>
  );
}

/** Formats a per-second rate as `12/s` or `3/min`. */
export function formatRate(rate: number): string {
  if (rate >= 9.95) return `${Math.round(rate).toLocaleString("en")}/s`;
  if (rate >= 1) return `${rate.toFixed(1)}/s`;
  return rate ? `${Math.max(1, Math.round(rate * 60))}/min` : "0";
}

export const formatLatency = (seconds: number): string =>
  seconds < 1 ? `${Math.round(seconds * 1000)} ms` : `${seconds.toFixed(1)} s`;

/** Charts the HTTP requests to a service's domains. */
export function WebCharts({ service }: { service: string }) {
  const usage = useUsage();
  const points = (metric: 0 | 1 | 2 | 3) => usage.sums("web", [service], metric);
  return (
    <div class="charts">
      <Chart title="Requests" points={points(REQUESTS)} format={formatRate} minScale={1} />
      <Chart title="4xx" points={points(CLIENT_ERRORS)} format={formatRate} minScale={1} />
      <Chart title="5xx" points={points(SERVER_ERRORS)} format={formatRate} minScale={1} />
      <Chart title="Latency" points={points(LATENCY)} format={formatLatency} minScale={0.1} />
    </div>
  );
}

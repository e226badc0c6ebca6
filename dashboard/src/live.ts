/** Cluster state as signals, updated by a single stream. A component that reads `.value` rerenders on changes. */
import { batch, computed, signal } from "@preact/signals";
import { streamJson } from "./api";
import { findingsOf, invalidateFindings } from "./findings/store";
import { type Health, type ServiceHealth, nodeHealth, serviceHealth } from "./health";
import { currentTasks } from "./services/slots";
import { reportSilence } from "./silence";
import { type Cluster, type Node, type WatchMessage, EMPTY_CLUSTER, applyWatchMessages, groupBy } from "./state";

const cluster = signal<Cluster>(EMPTY_CLUSTER);

export const nodes = computed(() => cluster.value.nodes);
export const services = computed(() => cluster.value.services);
export const tasks = computed(() => cluster.value.tasks);
export const stacks = computed(() => cluster.value.stacks);
export const tasksByService = computed(() => groupBy(tasks.value.values(), (task) => task.service));
export const tasksByNode = computed(() => groupBy(tasks.value.values(), (task) => task.node));

/** The current task of each slot, keyed by service ID. */
export const currentTasksByService = computed(
  () => new Map([...tasksByService.value].map(([service, serviceTasks]) => [service, currentTasks(serviceTasks)])),
);

/** Service health, keyed by service ID. */
export const healthByService = computed(() => {
  const result = new Map<string, ServiceHealth>();
  for (const service of services.value.values())
    result.set(service.id, serviceHealth(service, findingsOf("service", service.name)));
  return result;
});

export const healthOfNode = (node: Node): Health => nodeHealth(node, findingsOf("node", node.name));

/** The stream's state. `waiting`: no data has arrived yet, so nothing may be shown as empty. `lost`: the data is stale. */
export const connection = signal<{ state: "waiting" | "live" | "lost"; error: string }>({
  state: "waiting",
  error: "",
});

/** Whether an attempt to connect is under way. */
export const isConnecting = signal(false);

const BATCH_WINDOW_MS = 60; // ms; changes within this window are rendered in one batch
const BATCH_MS_PER_TASK = 0.03; // ms added to the window per task, because rendering takes longer
const IDLE_TIMEOUT_MS = 25_000; // ms; the server sends a keepalive every 15 s
const MAX_CONNECT_TIMEOUT_MS = 200_000; // ms; a browser can take two minutes to try a domain's next address
const MAX_BACKOFF_MS = 15_000; // ms; maximum reconnect backoff

let wake: () => void = () => undefined;

/** Reconnects immediately, skipping the rest of the backoff. */
export const reconnect = (): void => wake();

async function readWatchStream(stop: AbortSignal, connectTimeoutMs: number, onActivity: () => void): Promise<void> {
  let idleTimer = setTimeout(reportSilence, connectTimeoutMs);
  let pending: WatchMessage[] = [];
  let timer: ReturnType<typeof setTimeout> | undefined;
  const flush = (): void => {
    timer = undefined;
    const lines = pending;
    pending = [];
    batch(() => {
      cluster.value = applyWatchMessages(cluster.value, lines);
      if (connection.value.state !== "live") connection.value = { state: "live", error: "" };
    });
  };
  try {
    for await (const line of streamJson<WatchMessage>("/shoal/v1/cluster/watch", stop)) {
      onActivity();
      clearTimeout(idleTimer);
      idleTimer = setTimeout(reportSilence, IDLE_TIMEOUT_MS);
      if (line.type === "still") continue;
      if (line.nodes || line.services || line.stacks || "gone" in line) invalidateFindings();
      pending.push(line);
      timer ??= setTimeout(flush, line.type === "all" ? 0 : BATCH_WINDOW_MS + tasks.value.size * BATCH_MS_PER_TASK);
    }
  } finally {
    clearTimeout(idleTimer);
    if (timer !== undefined) {
      clearTimeout(timer);
      flush();
    }
  }
}

/** Watches the cluster until `stop` aborts, reconnecting whenever the connection drops. */
export async function watchCluster(stop: AbortSignal): Promise<void> {
  let backoff = 500;
  let connectTimeoutMs = IDLE_TIMEOUT_MS;
  const onActivity = (): void => {
    backoff = 500;
    connectTimeoutMs = IDLE_TIMEOUT_MS;
  };
  while (!stop.aborted) {
    let reason = "The server closed the connection.";
    isConnecting.value = true;
    try {
      await readWatchStream(stop, connectTimeoutMs, onActivity);
    } catch (error) {
      reason = error instanceof Error ? error.message : String(error);
    }
    if (stop.aborted) return;
    isConnecting.value = false;
    connection.value = { state: connection.value.state === "waiting" ? "waiting" : "lost", error: reason };
    await new Promise<void>((resolve) => {
      const timer = setTimeout(resolve, backoff);
      wake = () => {
        clearTimeout(timer);
        resolve();
      };
      stop.addEventListener("abort", wake, { once: true });
    });
    backoff = Math.min(backoff * 2, MAX_BACKOFF_MS);
    connectTimeoutMs = Math.min(connectTimeoutMs * 2, MAX_CONNECT_TIMEOUT_MS);
  }
}

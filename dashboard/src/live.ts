/** Cluster state as signals, updated by a single stream. A component that reads `.value` rerenders on changes. */
import { batch, computed, signal } from "@preact/signals";
import { streamJson } from "./api";
import { findingsOf, invalidateFindings } from "./findings/store";
import { type Health, type ServiceHealth, nodeHealth, serviceHealth } from "./health";
import { currentTasks } from "./services/slots";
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

/**
 * The stream's state. `waiting`: no data has arrived yet. `lost`: the displayed data is stale, and `retry` is the time
 * of the next attempt (Unix milliseconds).
 */
export const connection = signal<{ state: "waiting" | "live" } | { state: "lost"; reason: string; retry: number }>({
  state: "waiting",
});

const BATCH_WINDOW_MS = 60; // ms; changes within this window are rendered in one batch
const BATCH_MS_PER_TASK = 0.03; // ms added to the window per task, because rendering takes longer
const IDLE_TIMEOUT_MS = 40_000; // ms; idle timeout (the server sends a keepalive every 15 s)
const MAX_BACKOFF_MS = 15_000; // ms; maximum reconnect backoff

let wake: () => void = () => undefined;

/** Reconnects immediately, skipping the rest of the backoff. */
export const reconnect = (): void => wake();

async function readWatchStream(stop: AbortSignal, onActivity: () => void): Promise<void> {
  const attempt = new AbortController();
  const abortAttempt = (): void => attempt.abort();
  stop.addEventListener("abort", abortAttempt);
  let idleTimer = setTimeout(abortAttempt, IDLE_TIMEOUT_MS);
  let pending: WatchMessage[] = [];
  let timer: ReturnType<typeof setTimeout> | undefined;
  const flush = (): void => {
    timer = undefined;
    const lines = pending;
    pending = [];
    batch(() => {
      cluster.value = applyWatchMessages(cluster.value, lines);
      if (connection.value.state !== "live") connection.value = { state: "live" };
    });
  };
  try {
    for await (const line of streamJson<WatchMessage>("/shoal/v1/cluster/watch", attempt.signal)) {
      onActivity();
      clearTimeout(idleTimer);
      idleTimer = setTimeout(abortAttempt, IDLE_TIMEOUT_MS);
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
    stop.removeEventListener("abort", abortAttempt);
  }
}

/** Watches the cluster until `stop` aborts, reconnecting whenever the connection drops. */
export async function watchCluster(stop: AbortSignal): Promise<void> {
  let backoff = 500;
  while (!stop.aborted) {
    let reason = "The server closed the connection.";
    try {
      await readWatchStream(stop, () => (backoff = 500));
    } catch (error) {
      reason = error instanceof Error ? error.message : String(error);
    }
    if (stop.aborted) return;
    connection.value = { state: "lost", reason, retry: Date.now() + backoff };
    await new Promise<void>((resolve) => {
      const timer = setTimeout(resolve, backoff);
      wake = () => {
        clearTimeout(timer);
        resolve();
      };
      stop.addEventListener("abort", wake, { once: true });
    });
    backoff = Math.min(backoff * 2, MAX_BACKOFF_MS);
  }
}

/** Cluster state as signals, updated by a single stream. A component that reads `.value` rerenders on changes. */
import { batch, computed, signal } from "@preact/signals";
import { accessScopedSignal } from "./access";
import { streamJson } from "./api";
import { findingsOf } from "./findings/store";
import { type Health, type ServiceHealth, nodeHealth, serviceHealth } from "./health";
import { reportClusterChange } from "./loader";
import { currentTasks } from "./services/slots";
import { checkSession } from "./session";
import { reportSilence } from "./silence";
import {
  type Cluster,
  type Node,
  type Task,
  type WatchMessage,
  EMPTY_CLUSTER,
  applyWatchMessages,
  groupBy,
} from "./state";

const cluster = accessScopedSignal<Cluster>(EMPTY_CLUSTER);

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

/** A task on a node that is down keeps its last reported state, but does not count as running. */
export const isTaskRunning = ({ state, node }: Task): boolean =>
  state === "running" && nodes.value.get(node)?.state === "ready";

export const healthOfNode = (node: Node): Health => nodeHealth(node, findingsOf("node", node.name));

/** The stream's state. `waiting`: no data has arrived yet, so nothing may be shown as empty. `lost`: the data is stale. */
export const connection = accessScopedSignal<{ state: "waiting" | "live" | "lost"; error: string }>({
  state: "waiting",
  error: "",
});

/** Whether an attempt to connect is under way. */
export const isConnecting = signal(false);

const WATCH_PATH = "/shoal/v1/cluster/watch?kinds=1";
const BATCH_WINDOW_MS = 60; // ms; changes within this window are rendered in one batch
const BATCH_MS_PER_TASK = 0.03; // ms added to the window per task, because rendering takes longer
const IDLE_TIMEOUT_MS = 25_000; // ms; the server sends a keepalive every 15 s
const MAX_CONNECT_TIMEOUT_MS = 200_000; // ms; a browser can take two minutes to try a domain's next address
const MAX_BACKOFF_MS = 15_000; // ms; maximum reconnect backoff

let wake: () => void = () => undefined;

/** Reconnects immediately, skipping the rest of the backoff. */
export const reconnect = (): void => wake();

/** A keepalive counts as a change, because loaded data also depends on the time, and on the state of single nodes. */
function changesOnlyTasks(line: WatchMessage): boolean {
  return line.type === "change" && !(line.nodes || line.services || line.stacks || line.kinds || line.gone);
}

async function readWatchStream(stop: AbortSignal, connectTimeoutMs: number, onActivity: () => void): Promise<void> {
  let idleTimer = setTimeout(reportSilence, connectTimeoutMs);
  let pending: WatchMessage[] = [];
  let timer: ReturnType<typeof setTimeout> | undefined;
  const flush = (): void => {
    timer = undefined;
    if (stop.aborted) return;
    const lines = pending;
    pending = [];
    batch(() => {
      cluster.value = applyWatchMessages(cluster.value, lines);
      if (connection.value.state !== "live") connection.value = { state: "live", error: "" };
    });
  };
  try {
    for await (const line of streamJson<WatchMessage>(WATCH_PATH, stop)) {
      onActivity();
      clearTimeout(idleTimer);
      idleTimer = setTimeout(reportSilence, IDLE_TIMEOUT_MS);
      if (!changesOnlyTasks(line)) reportClusterChange();
      if (line.type === "still") continue;
      if (line.type === "all") checkSession();
      pending.push(line);
      timer ??= setTimeout(flush, line.type === "all" ? 0 : BATCH_WINDOW_MS + tasks.value.size * BATCH_MS_PER_TASK);
    }
  } finally {
    clearTimeout(idleTimer);
    clearTimeout(timer);
    if (timer !== undefined) flush();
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
    checkSession(); // the server closes the streams of a user whose permissions have changed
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

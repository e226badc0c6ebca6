/** Cluster state as signals, updated by a single stream. A component that reads `.value` rerenders on changes. */
import { batch, computed, signal } from "@preact/signals";
import { lines } from "./api";
import { type ServiceHealth, serviceHealth } from "./health";
import { present as presentTasks } from "./services/spans";
import { type Cluster, type Line, NOTHING, follow, groups } from "./state";

const cluster = signal<Cluster>(NOTHING);

export const nodes = computed(() => cluster.value.nodes);
export const services = computed(() => cluster.value.services);
export const tasks = computed(() => cluster.value.tasks);
export const stacks = computed(() => cluster.value.stacks);
export const tasksOfService = computed(() => groups(tasks.value.values(), (task) => task.service));
export const tasksOfNode = computed(() => groups(tasks.value.values(), (task) => task.node));

/** The current task of each slot, keyed by service ID. */
export const present = computed(
  () => new Map([...tasksOfService.value].map(([service, all]) => [service, presentTasks(all)])),
);

/** Service health, keyed by service ID. */
export const health = computed(() => {
  const found = new Map<string, ServiceHealth>();
  for (const service of services.value.values())
    found.set(service.id, serviceHealth(service, present.value.get(service.id) ?? []));
  return found;
});

/**
 * The stream's state. `waiting`: no data has arrived yet. `lost`: the displayed data is stale, and `retry` is the time
 * of the next attempt (Unix milliseconds).
 */
export const connection = signal<{ state: "waiting" | "live" } | { state: "lost"; why: string; retry: number }>({
  state: "waiting",
});

const TOGETHER = 60; // ms; changes within this window are rendered in one batch
const PER_TASK = 0.03; // ms added to the window per task, because rendering takes longer
const SILENCE = 40_000; // ms; idle timeout (the server sends a keepalive every 15 s)
const LONGEST_PAUSE = 15_000; // ms; maximum reconnect backoff

let wake: () => void = () => undefined;

/** Reconnects immediately, skipping the rest of the backoff. */
export const reconnect = (): void => wake();

async function watch(stop: AbortSignal, heard: () => void): Promise<void> {
  const attempt = new AbortController();
  const end = (): void => attempt.abort();
  stop.addEventListener("abort", end);
  let silence = setTimeout(end, SILENCE);
  let news: Line[] = [];
  let timer: ReturnType<typeof setTimeout> | undefined;
  const draw = (): void => {
    timer = undefined;
    const arrived = news;
    news = [];
    batch(() => {
      cluster.value = follow(cluster.value, arrived);
      if (connection.value.state !== "live") connection.value = { state: "live" };
    });
  };
  try {
    for await (const line of lines<Line>("/shoal/v1/cluster/watch", attempt.signal)) {
      heard();
      clearTimeout(silence);
      silence = setTimeout(end, SILENCE);
      if (line.type === "still") continue;
      news.push(line);
      timer ??= setTimeout(draw, line.type === "all" ? 0 : TOGETHER + tasks.value.size * PER_TASK);
    }
  } finally {
    clearTimeout(silence);
    if (timer !== undefined) {
      clearTimeout(timer);
      draw();
    }
    stop.removeEventListener("abort", end);
  }
}

/** Watches the cluster until `stop` aborts, reconnecting whenever the connection drops. */
export async function live(stop: AbortSignal): Promise<void> {
  let pause = 500;
  while (!stop.aborted) {
    let why = "The server ended the connection.";
    try {
      await watch(stop, () => (pause = 500));
    } catch (error) {
      why = error instanceof Error ? error.message : String(error);
    }
    if (stop.aborted) return;
    connection.value = { state: "lost", why, retry: Date.now() + pause };
    await new Promise<void>((resolve) => {
      const timer = setTimeout(resolve, pause);
      wake = () => {
        clearTimeout(timer);
        resolve();
      };
      stop.addEventListener("abort", wake, { once: true });
    });
    pause = Math.min(pause * 2, LONGEST_PAUSE);
  }
}

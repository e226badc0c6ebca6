/** Cluster state types, and a pure reducer that applies lines from the server's watch stream. */

export interface Node {
  id: string;
  name: string;
  role: "manager" | "worker";
  leader: boolean;
  state: string; // ready, down, disconnected, unknown
  availability: "active" | "pause" | "drain";
  address: string;
  cpus: number;
  memory: number;
  version: string;
  reason: string;
}

export interface Service {
  id: string;
  name: string;
  stack: string; // "" if the service is not in a stack
  mode: "replicated" | "global" | "replicated-job" | "global-job";
  wanted: number | null; // desired concurrent tasks; null if the count depends on the nodes
  image: string;
  ports: string[];
  host_ports?: string[]; // the `ports` that are published only on the nodes of the tasks
  urls?: string[]; // URLs of its domains
  stopped?: boolean; // stopped by a user
  excused?: boolean; // a failed job of a secondary project, which needs no attention
  maintenance?: boolean; // a user has closed its routes
  maintenance_routes?: string[]; // the addresses that the route option closes
  follows?: string; // description of the autoscaling rule
  version?: number; // the spec version that all tasks should run
  trial?: { since: number; asked: boolean } | null; // canary update; `asked` means it awaits approval
  next?: number; // next scheduled run of a job; 0 if it has no schedule
  restarts?: { Count: number; Truncated: boolean; LastAt: string; LastError: string; CrashLoop: boolean } | null;
  memory_kills?: { Count: number; LastAt: string; LastCause: string } | null;
  update: { state: string; message: string } | null;
  created: number;
  updated: number;
  /** Health as computed by the managers. */
  health: {
    state: "well" | "changing" | "troubled" | "failing" | "failed";
    why: string;
    wanted: number;
    running: number;
    done: number;
  };
}

export interface Task {
  id: string;
  service: string;
  slot: number; // 0 for global services
  node: string;
  state: string;
  desired: string;
  created: number;
  since: number; // time of the last state change
  error: string; // also holds warnings about a running or pending task
  container: string;
  healthy: boolean | null;
  retrying?: boolean; // it waits to replace a task that failed
  stopped_because?: string; // only if Shoal stopped it
  version?: number;
}

export interface Stack {
  name: string;
  revision: number;
  status?: string; // of that revision
  by: string;
  at: number;
}

export interface Cluster {
  revision: number;
  nodes: ReadonlyMap<string, Node>;
  services: ReadonlyMap<string, Service>;
  tasks: ReadonlyMap<string, Task>;
  stacks: ReadonlyMap<string, Stack>; // by name
}

interface Objects {
  nodes?: Node[];
  services?: Service[];
  tasks?: Task[];
  stacks?: Stack[];
}

export type Kind = keyof Objects;
export type WatchMessage =
  | ({ type: "all"; revision: number } & Objects)
  | ({ type: "change"; revision: number; kinds?: string[]; gone?: Partial<Record<Kind, string[]>> } & Objects)
  | { type: "still" };

export const EMPTY_CLUSTER: Cluster = {
  revision: 0,
  nodes: new Map(),
  services: new Map(),
  tasks: new Map(),
  stacks: new Map(),
};

/** Returns the state after applying `lines`. Maps of unchanged kinds keep their identity. */
export function applyWatchMessages(before: Cluster, lines: readonly WatchMessage[]): Cluster {
  const last = lines.findLastIndex((line) => line.type === "all"); // a full snapshot supersedes earlier lines
  const after = last < 0 ? { ...before } : { ...EMPTY_CLUSTER };
  const updates = lines.slice(Math.max(last, 0)).filter((line) => line.type !== "still");
  const merge = <T>(old: ReadonlyMap<string, T>, kind: Kind, key: (item: T) => string): ReadonlyMap<string, T> => {
    let map: Map<string, T> | undefined;
    for (const line of updates) {
      const deleted = line.type === "change" ? line.gone?.[kind] : undefined;
      if (!line[kind] && !deleted) continue;
      map ??= new Map(old);
      for (const item of (line[kind] ?? []) as T[]) map.set(key(item), item);
      for (const id of deleted ?? []) map.delete(id);
    }
    return map ?? old;
  };
  after.nodes = merge(after.nodes, "nodes", (node) => node.id);
  after.services = merge(after.services, "services", (service) => service.id);
  after.tasks = merge(after.tasks, "tasks", (task) => task.id);
  after.stacks = merge(after.stacks, "stacks", (stack) => stack.name);
  after.revision = updates.at(-1)?.revision ?? after.revision;
  return after;
}

/** Groups items by key, such as tasks by node or by service. */
export function groupBy<T>(items: Iterable<T>, key: (item: T) => string): ReadonlyMap<string, T[]> {
  const groups = new Map<string, T[]>();
  for (const item of items) {
    const name = key(item);
    const list = groups.get(name);
    if (list) list.push(item);
    else groups.set(name, [item]);
  }
  return groups;
}

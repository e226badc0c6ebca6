/** Pure functions that convert events and audit records to display rows. */
import { taskHealth } from "../health";
import type { Node, Service, Task } from "../state";
import { taskName } from "../ui/names";

export interface Happening {
  at: number; // Unix seconds
  kind: string; // container, service, …; for an audit record, the kind of its first object
  action: string;
  name: string;
  id: string;
  who: string; // USER@ADDRESS, for audit records only
  more: string; // one-line summary of the details
  all: [name: string, value: string][];
}

export interface DockerEvent {
  Type: string;
  Action: string;
  Actor: { ID: string; Attributes?: Record<string, string> };
  scope?: string;
  time: number;
  timeNano: number;
}

export interface AuditRecord {
  Revision: number;
  Time: string;
  User: string;
  Role: string;
  Address: string;
  Node: string;
  Action: string;
  Objects: { Kind: string; ID: string; Name: string; Action: string; Fields: string[] }[];
  More: number;
}

/**
 * Summarizes event attributes. Merges pairs such as `replicas.old` and `replicas.new` into one change, and omits the
 * name and tool-generated labels.
 */
export function short(attributes: Record<string, string>): string {
  const said = Object.entries(attributes).filter(
    ([name]) => name !== "name" && !name.endsWith(".old") && !/^(com\.docker|org\.opencontainers)\./.test(name),
  );
  return said
    .map(([name, text]) => {
      const value = text.replace(/\b([0-9a-f]{12})[0-9a-f]{52}\b/g, "$1"); // shorten digests and IDs
      if (!name.endsWith(".new")) return `${name} ${value}`;
      const changed = name.slice(0, -4);
      const old = attributes[`${changed}.old`];
      return old ? `${changed} ${old} → ${value}` : `${changed} ${value}`;
    })
    .join(", ");
}

/**
 * Filters out exec events (health checks, terminals), network connects and disconnects, and events of task containers,
 * which `ofTask` reports for all nodes.
 */
export const isNews = ({ Action, Actor }: DockerEvent): boolean =>
  !/^(exec_|connect$|disconnect$)/.test(Action) && !("com.docker.swarm.task.id" in (Actor.Attributes ?? {}));

const TOLD = new Set(["running", "unhealthy", "complete", "failed", "rejected"]);

/** Returns a row for the task's state, or undefined if the state is transitional or a requested shutdown. */
export function ofTask(
  task: Task,
  services: ReadonlyMap<string, Service>,
  nodes: ReadonlyMap<string, Node>,
): Happening | undefined {
  const { word, why } = taskHealth(task);
  if (!TOLD.has(word)) return undefined;
  const node = nodes.get(task.node)?.name ?? "";
  return {
    at: task.since,
    kind: "task",
    action: word,
    name: taskName(task, services, nodes),
    id: task.id,
    who: "",
    more: [why, node && `on ${node}`].filter(Boolean).join(", "),
    all: [
      ["ID", task.id],
      ["Node", node],
      ["Container", task.container],
      ["Reason", why],
    ],
  };
}

export function ofEvent(event: DockerEvent): Happening {
  const attributes = event.Actor.Attributes ?? {};
  const [action = "", ...said] = event.Action.split(": "); // "exec_create: sh -c …"
  return {
    at: event.timeNano / 1e9,
    kind: event.Type,
    action: action.replaceAll("_", " "),
    name: attributes["name"]?.replace(/\.[a-z0-9]{25}$/, "") || event.Actor.ID.slice(0, 19), // strip the task ID
    id: event.Actor.ID,
    who: "",
    more: [said.join(": "), short(attributes)].filter(Boolean).join(", "),
    all: [["ID", event.Actor.ID], ...Object.entries(attributes).sort(([a], [b]) => (a < b ? -1 : 1))],
  };
}

export function ofRecord(record: AuditRecord): Happening {
  const [first, ...others] = record.Objects.map(({ Kind, ID, Name, Action, Fields }) => ({
    kind: Kind,
    id: ID,
    name: Name || ID,
    action: Action,
    fields: Fields.join(", "),
  }));
  const further = others.map(({ kind, name, action }) => `${action} ${kind} ${name}`);
  if (record.More) further.push(`and ${record.More} more`);
  return {
    at: Date.parse(record.Time) / 1000,
    kind: first?.kind ?? "",
    action: first?.action ?? record.Action,
    name: first?.name ?? "",
    id: first?.id ?? "",
    who: `${record.User || "somebody"}@${record.Address || record.Node}`,
    more: [first?.fields, ...further].filter(Boolean).join(", "),
    all: [
      ["Who", record.User],
      ["Role", record.Role],
      ["From", record.Address],
      ["By node", record.Node],
      ["Request", record.Action],
      ["Revision", String(record.Revision)],
      ...record.Objects.map(({ Kind, Name, ID, Action, Fields }): [string, string] => [
        `${Action} ${Kind}`,
        [Name, ID, Fields.join(", ")].filter(Boolean).join(" · "),
      ]),
    ],
  };
}

/** Returns whether the row contains `text`, ignoring case. */
export function says(one: Happening, text: string): boolean {
  const wanted = text.trim().toLowerCase();
  if (!wanted) return true;
  const words = `${one.kind} ${one.action} ${one.name} ${one.who} ${one.more}`.toLowerCase();
  return wanted.split(/\s+/).every((word) => words.includes(word));
}

/** Pure functions that convert events and audit records to display rows. */
import { taskHealth } from "../health";
import type { Node, Service, Task } from "../state";
import { summarizeError } from "../ui/errors";
import { shortenHexIds, taskName } from "../ui/names";
import { isInternalLabel } from "../variables/masking";

export interface EventRow {
  at: number; // Unix seconds
  kind: string; // container, service, …; for an audit record, the kind of its first object
  action: string;
  name: string;
  id: string;
  actor: string; // USER@ADDRESS, for audit records only
  summary: string; // one-line summary of the details
  details: [name: string, value: string][];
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
export function summarizeAttributes(attributes: Record<string, string>): string {
  const entries = Object.entries(attributes).filter(
    ([name]) =>
      name !== "name" &&
      !name.endsWith(".old") &&
      !isInternalLabel(name) &&
      !/^(com\.docker|org\.opencontainers)\./.test(name),
  );
  return entries
    .map(([name, text]) => {
      const value = shortenHexIds(text);
      if (!name.endsWith(".new")) return `${name} ${value}`;
      const old = attributes[name.replace(/new$/, "old")];
      const changed = name.slice(0, -4).replace("updatestate", "state");
      return old ? `${changed} ${old} → ${value}` : `${changed} ${value}`;
    })
    .join(", ");
}

/**
 * Filters out exec events (health checks, terminals), network connects and disconnects, and events of task containers,
 * which `rowFromTask` reports for all nodes.
 */
export const isRelevantEvent = ({ Action, Actor }: DockerEvent): boolean =>
  !/^(exec_|connect$|disconnect$)/.test(Action) && !("com.docker.swarm.task.id" in (Actor.Attributes ?? {}));

const REPORTED_STATES = new Set(["running", "unhealthy", "complete", "failed", "rejected"]);

/** Returns a row for the task's state, or undefined if the state is transitional or a requested shutdown. */
export function rowFromTask(
  task: Task,
  services: ReadonlyMap<string, Service>,
  nodes: ReadonlyMap<string, Node>,
): EventRow | undefined {
  const { label, reason } = taskHealth(task);
  if (!REPORTED_STATES.has(label)) return undefined;
  const node = nodes.get(task.node)?.name ?? "";
  return {
    at: task.since,
    kind: "task",
    action: label,
    name: taskName(task, services, nodes),
    id: task.id,
    actor: "",
    summary: [summarizeError(reason), node && `on ${node}`].filter(Boolean).join(", "),
    details: [
      ["ID", task.id],
      ["Node", node],
      ["Container", task.container],
      ["Reason", reason],
    ],
  };
}

export function rowFromEvent(event: DockerEvent): EventRow {
  const attributes = event.Actor.Attributes ?? {};
  const [action = "", ...args] = event.Action.split(": "); // "exec_create: sh -c …"
  return {
    at: event.timeNano / 1e9,
    kind: event.Type,
    action: action.replaceAll("_", " "),
    name: attributes["name"]?.replace(/\.[a-z0-9]{25}$/, "") || event.Actor.ID.slice(0, 19), // strip the task ID
    id: event.Actor.ID,
    actor: "",
    summary: [args.join(": "), summarizeAttributes(attributes)].filter(Boolean).join(", "),
    details: [["ID", event.Actor.ID], ...Object.entries(attributes).sort(([a], [b]) => (a < b ? -1 : 1))],
  };
}

export function rowFromAuditRecord(record: AuditRecord): EventRow {
  const [first, ...others] = record.Objects.map(({ Kind, ID, Name, Action, Fields }) => ({
    kind: Kind,
    id: ID,
    name: Name || ID,
    action: Action,
    fields: Fields.join(", "),
  }));
  const otherChanges = others.map(({ kind, name, action }) => `${action} ${kind} ${name}`);
  if (record.More) otherChanges.push(`and ${record.More} more`);
  return {
    at: Date.parse(record.Time) / 1000,
    kind: first?.kind ?? "",
    action: first?.action ?? record.Action,
    name: first?.name ?? "",
    id: first?.id ?? "",
    actor: `${record.User || "unknown"}@${record.Address || record.Node}`,
    summary: [first?.fields, ...otherChanges].filter(Boolean).join(", "),
    details: [
      ["User", record.User],
      ["Role", record.Role],
      ["Source address", record.Address],
      ["Node", record.Node],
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
export function rowMatches(row: EventRow, text: string): boolean {
  const search = text.trim().toLowerCase();
  if (!search) return true;
  const haystack = `${row.kind} ${row.action} ${row.name} ${row.actor} ${row.summary}`.toLowerCase();
  return search.split(/\s+/).every((label) => haystack.includes(label));
}

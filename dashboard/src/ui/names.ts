import type { Node, Service, Task } from "../state";

/** Returns a task's display name: `web.3`, or `web@host-2` for global services. */
export function taskName(task: Task, services: ReadonlyMap<string, Service>, nodes: ReadonlyMap<string, Node>): string {
  const service = services.get(task.service)?.name ?? task.service;
  if (task.slot) return `${service}.${task.slot}`;
  return `${service}@${nodes.get(task.node)?.name ?? (task.node || "no node")}`;
}

/** Returns an image's name and tag, without the registry and the digest. */
export const shortImageName = (image: string): string => image.replace(/@.*/, "").replace(/^[^/]*[.:][^/]*\//, "");

/** Shortens digests, container IDs and the names of anonymous volumes to 12 digits. */
export const shortenHexIds = (text: string): string => text.replace(/\b([0-9a-f]{12})[0-9a-f]{52}\b/g, "$1");

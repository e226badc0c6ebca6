/** Pure functions that group the services, stacks and containers that need each resource. The manager decides what is needed. */
import { pageUrl } from "../url";
import type { Consumer } from "../ui/consumer-list";

/** A service or stack that needs a resource, as `referencesPath` lists it. */
export interface Reference {
  Resource: string;
  Kind: "service" | "stack" | "preview group" | "container";
  ID: string;
  Name: string;
  Reason: "spec" | "running" | "scale-up" | "rollback" | "repository" | "previews";
}

export const referencesPath = (kind: string): string => `/shoal/v1/cluster/references?kind=${kind}`;

export function referenceConsumer({ Kind, ID, Name, Reason }: Reference): Consumer {
  if (Kind === "container") return { name: `container ${Name}` };
  if (Kind === "preview group") {
    const previews = { name: `previews of ${Name}`, href: pageUrl("stacks") };
    const warning = `Previews of ${Name} that use it can no longer be deployed.`;
    return Reason === "previews" ? { ...previews, isIdle: true, warning } : previews;
  }
  if (Reason === "repository") {
    const warning = `Stack ${Name} reads its Git repository with it, and will deploy no more commits.`;
    return { name: `${Name} (Git access)`, href: pageUrl("stacks", Name), isIdle: true, warning };
  }
  const isIdle = Reason === "rollback" || Reason === "scale-up";
  const href = Kind === "service" ? pageUrl("services", ID) : pageUrl("stacks", Name);
  return { name: isIdle ? `${Name} (for ${Reason})` : Name, href, isIdle };
}

export interface ContainerReferences {
  Id: string;
  Names: string[];
  Labels?: Record<string, string>;
  NetworkSettings?: { Networks?: Record<string, { NetworkID: string }> };
}

export type ResourceKind = "networks" | "secrets" | "configs";

export const STACK_LABEL = "com.docker.stack.namespace"; // label that names the owning stack
const TASK_ID_LABEL = "com.docker.swarm.task.id";

/** Returns whether a container is standalone. Task containers are attributed to their services. */
export const isStandalone = ({ Labels }: { Labels?: Record<string, string> }): boolean =>
  !(TASK_ID_LABEL in (Labels ?? {}));

export const containerName = ({ Names, Id }: { Names: string[]; Id: string }): string =>
  Names[0]?.replace(/^\//, "") ?? Id.slice(0, 12);

/**
 * Returns the services, stacks and containers that need each object, by ID. `containers` are those of this node, for its
 * local networks. The references include the containers that are attached to a cluster network on any node.
 */
export function findConsumers(
  references: readonly Reference[],
  containers: readonly ContainerReferences[],
): ReadonlyMap<string, Consumer[]> {
  const consumers = new Map<string, Consumer[]>();
  const add = (id: string, consumer: Consumer): void => {
    const known = consumers.get(id) ?? [];
    const isKnown = known.some(({ href }) => href && href === consumer.href);
    if (!isKnown) consumers.set(id, [...known, consumer]);
  };
  const localIds = new Set(containers.map(({ Id }) => Id));
  for (const reference of references.filter(({ ID }) => !localIds.has(ID)))
    add(reference.Resource, referenceConsumer(reference));
  for (const container of containers.filter(isStandalone)) {
    const consumer = { name: containerName(container), href: pageUrl("containers", container.Id) };
    for (const { NetworkID } of Object.values(container.NetworkSettings?.Networks ?? {})) add(NetworkID, consumer);
  }
  return consumers;
}

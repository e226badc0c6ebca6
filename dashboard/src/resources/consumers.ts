/** Pure functions that group the services, stacks and containers that need each resource. The manager decides what is needed. */
import { pageUrl } from "../url";
import type { Consumer } from "../ui/consumer-list";

/** A service or stack that needs a resource, as `referencesPath` lists it. */
export interface Reference {
  Resource: string;
  Kind: "service" | "stack" | "preview group";
  ID: string;
  Name: string;
  Reason: "spec" | "running" | "scale-up" | "rollback" | "repository" | "previews";
}

export const referencesPath = (kind: string): string => `/shoal/v1/cluster/references?kind=${kind}`;

export function referenceConsumer({ Kind, ID, Name, Reason }: Reference): Consumer {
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
  Mounts?: { Type: string; Name?: string }[];
  NetworkSettings?: { Networks?: Record<string, { NetworkID: string }> };
}

export type ResourceKind = "volumes" | "networks" | "secrets" | "configs";

export const STACK_LABEL = "com.docker.stack.namespace"; // label that names the owning stack
const SERVICE_ID_LABEL = "com.docker.swarm.service.id";
const SERVICE_NAME_LABEL = "com.docker.swarm.service.name";
const TASK_ID_LABEL = "com.docker.swarm.task.id";

/** Returns whether a container is standalone. Task containers are attributed to their services. */
export const isStandalone = ({ Labels }: { Labels?: Record<string, string> }): boolean =>
  !(TASK_ID_LABEL in (Labels ?? {}));

export const containerName = ({ Names, Id }: { Names: string[]; Id: string }): string =>
  Names[0]?.replace(/^\//, "") ?? Id.slice(0, 12);

function containerConsumer(container: ContainerReferences): Consumer {
  const { [SERVICE_ID_LABEL]: id, [SERVICE_NAME_LABEL]: name } = container.Labels ?? {};
  return id && name
    ? { name, href: pageUrl("services", id) }
    : { name: containerName(container), href: pageUrl("containers", container.Id) };
}

function usedByContainer({ Mounts, NetworkSettings }: ContainerReferences, kind: ResourceKind): (string | undefined)[] {
  if (kind === "volumes") return (Mounts ?? []).map(({ Name }) => Name);
  return kind === "networks" ? Object.values(NetworkSettings?.Networks ?? {}).map(({ NetworkID }) => NetworkID) : [];
}

/** Returns the services, stacks and containers that need each object, keyed by name for volumes and by ID otherwise. */
export function findConsumers(
  kind: ResourceKind,
  references: readonly Reference[],
  containers: readonly ContainerReferences[],
): ReadonlyMap<string, Consumer[]> {
  const consumers = new Map<string, Consumer[]>();
  const add = (used: (string | undefined)[], consumer: Consumer): void => {
    for (const key of used.filter((key) => key !== undefined)) {
      const known = consumers.get(key) ?? [];
      if (!known.some(({ href }) => href === consumer.href)) consumers.set(key, [...known, consumer]);
    }
  };
  for (const reference of references) add([reference.Resource], referenceConsumer(reference));
  for (const container of containers) {
    const used = usedByContainer(container, kind);
    // References cover everything that a task uses except its anonymous volumes, which no spec names.
    const isAnonymousVolume = (name = ""): boolean => kind === "volumes" && /^[0-9a-f]{64}$/.test(name);
    add(isStandalone(container) ? used : used.filter(isAnonymousVolume), containerConsumer(container));
  }
  return consumers;
}

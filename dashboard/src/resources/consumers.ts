/** Pure functions that find the services and containers that use each volume, network, secret and config. */
import { pageUrl } from "../url";
import type { Consumer } from "../ui/consumer-list";

export interface ServiceReferences {
  ID: string;
  Spec: {
    Name: string;
    TaskTemplate: {
      ContainerSpec?: {
        Mounts?: { Type?: string; Source?: string }[];
        Secrets?: { SecretID: string }[];
        Configs?: { ConfigID: string }[];
      };
      Networks?: { Target: string }[];
    };
  };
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
const TASK_ID_LABEL = "com.docker.swarm.task.id";

/** Returns whether a container is standalone. Task containers are attributed to their services. */
export const isStandalone = ({ Labels }: { Labels?: Record<string, string> }): boolean =>
  !(TASK_ID_LABEL in (Labels ?? {}));

export const containerName = ({ Names, Id }: { Names: string[]; Id: string }): string =>
  Names[0]?.replace(/^\//, "") ?? Id.slice(0, 12);

function usedByService({ Spec: { TaskTemplate } }: ServiceReferences, kind: ResourceKind): (string | undefined)[] {
  const container = TaskTemplate.ContainerSpec ?? {};
  if (kind === "volumes")
    return (container.Mounts ?? []).map(({ Type = "volume", Source }) => (Type === "volume" ? Source : ""));
  if (kind === "networks") return (TaskTemplate.Networks ?? []).map(({ Target }) => Target);
  if (kind === "secrets") return (container.Secrets ?? []).map(({ SecretID }) => SecretID);
  return (container.Configs ?? []).map(({ ConfigID }) => ConfigID);
}

function usedByContainer({ Mounts, NetworkSettings }: ContainerReferences, kind: ResourceKind): (string | undefined)[] {
  if (kind === "volumes") return (Mounts ?? []).map(({ Name }) => Name);
  return kind === "networks" ? Object.values(NetworkSettings?.Networks ?? {}).map(({ NetworkID }) => NetworkID) : [];
}

/** Returns the services and containers that use each object, keyed by name for volumes and by ID otherwise. */
export function findConsumers(
  kind: ResourceKind,
  services: readonly ServiceReferences[],
  containers: readonly ContainerReferences[],
): ReadonlyMap<string, Consumer[]> {
  const consumers = new Map<string, Consumer[]>();
  const add = (used: (string | undefined)[], consumer: Consumer): void => {
    for (const key of new Set(used)) if (key) consumers.set(key, [...(consumers.get(key) ?? []), consumer]);
  };
  for (const service of services)
    add(usedByService(service, kind), { name: service.Spec.Name, href: pageUrl("services", service.ID) });
  for (const container of containers.filter(isStandalone))
    add(usedByContainer(container, kind), {
      name: containerName(container),
      href: pageUrl("containers", container.Id),
    });
  return consumers;
}

/** Pure functions that find the services and containers that use each volume, network, secret and config. */
import { link } from "../address";
import type { User } from "../ui/users";

export interface Specified {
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

export interface Container {
  Id: string;
  Names: string[];
  Labels?: Record<string, string>;
  Mounts?: { Type: string; Name?: string }[];
  NetworkSettings?: { Networks?: Record<string, { NetworkID: string }> };
}

export type Kind = "volumes" | "networks" | "secrets" | "configs";

export const STACK = "com.docker.stack.namespace"; // label that names the owning stack
const TASK = "com.docker.swarm.task.id";

/** Returns whether a container is standalone. Task containers are attributed to their services. */
export const isOwn = ({ Labels }: { Labels?: Record<string, string> }): boolean => !(TASK in (Labels ?? {}));

export const nameOf = ({ Names, Id }: { Names: string[]; Id: string }): string =>
  Names[0]?.replace(/^\//, "") ?? Id.slice(0, 12);

function ofService({ Spec: { TaskTemplate } }: Specified, kind: Kind): (string | undefined)[] {
  const container = TaskTemplate.ContainerSpec ?? {};
  if (kind === "volumes")
    return (container.Mounts ?? []).map(({ Type = "volume", Source }) => (Type === "volume" ? Source : ""));
  if (kind === "networks") return (TaskTemplate.Networks ?? []).map(({ Target }) => Target);
  if (kind === "secrets") return (container.Secrets ?? []).map(({ SecretID }) => SecretID);
  return (container.Configs ?? []).map(({ ConfigID }) => ConfigID);
}

function ofContainer({ Mounts, NetworkSettings }: Container, kind: Kind): (string | undefined)[] {
  if (kind === "volumes") return (Mounts ?? []).map(({ Name }) => Name);
  return kind === "networks" ? Object.values(NetworkSettings?.Networks ?? {}).map(({ NetworkID }) => NetworkID) : [];
}

/** Returns the services and containers that use each object, keyed by name for volumes and by ID otherwise. */
export function usersOf(
  kind: Kind,
  services: readonly Specified[],
  containers: readonly Container[],
): ReadonlyMap<string, User[]> {
  const found = new Map<string, User[]>();
  const add = (used: (string | undefined)[], user: User): void => {
    for (const key of new Set(used)) if (key) found.set(key, [...(found.get(key) ?? []), user]);
  };
  for (const one of services) add(ofService(one, kind), { name: one.Spec.Name, href: link("services", one.ID) });
  for (const one of containers.filter(isOwn))
    add(ofContainer(one, kind), { name: nameOf(one), href: link("containers", one.Id) });
  return found;
}

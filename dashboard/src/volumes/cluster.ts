/** API types and pure status helpers for the volumes of all nodes, as the server reports them. */
import type { Finding } from "../findings/finding";
import { type Health, applyFindings } from "../health";
import { formatCount } from "../ui/units";

export interface Replica {
  Node: string;
  State: string; // state of the node
  Taken: string | null; // null while the first snapshot is being replicated
  Outdated?: boolean; // it does not count, as on a drained node
}

export const countReplicas = (replicas: readonly Replica[]): number =>
  replicas.filter(({ Taken, Outdated }) => Taken && !Outdated).length;

/** Writes that the volume continued without. The managers report a loss until a user acknowledges it. */
export interface Loss {
  At: string;
  Message: string;
  Next: string; // suggested remedy
}

/** A mapping in a stack's compose file. `Keys` lead to it from the top level. */
export interface ComposeEntry {
  Stack: string;
  Keys: string[];
}

/** A container on any node. A standalone one has no `Service`. One that the user cannot see has only its `Node`. */
export interface MountingContainer {
  ID: string;
  Name: string;
  Node: string;
  ServiceID: string;
  Service: string;
}

/** The fields from `HomeID` on, except `Size` and `BackedUp`, are present only for cluster-managed volumes, which have a primary (`Home`). */
export interface Volume {
  Name: string;
  Home: string; // name of the primary node
  Nodes: { ID: string; Name: string; State: string }[];
  BackupEntry?: ComposeEntry | null; // null if it cannot have a backup schedule
  Services: string[];
  Containers?: MountingContainer[];
  Anonymous?: boolean;
  Removing?: string[]; // the nodes on which a removal is pending
  MeasuredAt?: string | null; // the time of `Size`, unless that is the managers' last record
  BackupNodes?: string[]; // IDs of the nodes on which this server can back it up
  SetAsideAt?: string | null;
  AsideOf?: string; // the volume whose earlier data this is; set by `markSetAside`
  HomeID?: string; // node names are not unique
  HomeState?: string; // unlike `Nodes`, it does not lag behind a move
  Size?: number;
  Wanted?: number; // desired number of replicas
  Copies?: Replica[];
  Aside?: { Node: string; Name: string }[];
  Losses?: Loss[]; // oldest first
  RevertTo?: string; // set-aside volume that is replacing the current data
  Moving?: string;
  Closed?: boolean;
  Note?: string;
  Trouble?: string;
  BackedUp?: string | null;
  Target?: string; // target of its backup plan
}

/** Sets `AsideOf` on the volumes that hold another's earlier data. */
export function markSetAside(volumes: readonly Volume[]): Volume[] {
  const origins = new Map(volumes.flatMap(({ Name, Aside = [] }) => Aside.map((aside) => [aside.Name, Name] as const)));
  return volumes.map((volume) =>
    origins.has(volume.Name) ? { ...volume, AsideOf: origins.get(volume.Name)! } : volume,
  );
}

export const toUnixSeconds = (time: string): number => Date.parse(time) / 1000;

/** Returns the time of the newest replica's snapshot, in Unix seconds. */
export function newestSnapshotTime({ Copies = [] }: Volume): number | undefined {
  const times = Copies.flatMap(({ Taken }) => (Taken ? [toUnixSeconds(Taken)] : []));
  return times.length ? Math.max(...times) : undefined;
}

export function volumeHealth(volume: Volume, findings: readonly Finding[]): Health {
  return applyFindings(describeVolumeState(volume), findings);
}

function describePendingRemoval({ Removing = [], Containers = [] }: Volume): string {
  const container = Containers[0];
  if (container)
    return `its data will be deleted once ${container.Name || "a container"} on ${container.Node} is removed`;
  return `its data will be deleted from ${Removing.join(", ")}, unless a standalone container there mounts it`;
}

/** Labels the volume's state. The most important condition takes precedence. */
function describeVolumeState(volume: Volume): Health {
  const { Home, Wanted = 0, Copies = [], AsideOf, Moving, Closed, Note, Trouble } = volume;
  const state = volume.HomeState;
  const readyReplicas = countReplicas(Copies);
  if (volume.Removing?.length)
    return { tone: "busy", label: "removal pending", reason: describePendingRemoval(volume) };
  if (!Home && volume.Nodes.length && volume.Nodes.every(({ State }) => State !== "ready"))
    return { tone: "off", label: "unavailable", reason: `node ${volume.Nodes[0]!.Name} is ${volume.Nodes[0]!.State}` };
  if (state && state !== "ready")
    return { tone: "off", label: "unavailable", reason: `primary node ${Home} is ${state}` };
  if (volume.RevertTo) return { tone: "busy", label: "reverting", reason: `switching to ${volume.RevertTo}` };
  const loss = volume.Losses?.at(-1);
  if (loss) return { tone: "off", label: "data lost", reason: loss.Message };
  if (Moving) {
    const reason = Closed
      ? "services are stopped for the final sync"
      : Trouble || "services keep running while data is copied";
    return { tone: "busy", label: `moving to ${Moving}`, reason };
  }
  if (Trouble || Note) return { tone: "busy", label: "degraded", reason: Trouble || Note || "" };
  if (readyReplicas < Wanted)
    return {
      tone: "busy",
      label: "replicating",
      reason: `${readyReplicas} of ${formatCount(Wanted, "replica")}`,
    };
  if (AsideOf) return { tone: "off", label: "leftover data", reason: `${AsideOf} before a restore or failover` };
  return { tone: "good", label: Wanted ? "replicated" : "available", reason: "" };
}

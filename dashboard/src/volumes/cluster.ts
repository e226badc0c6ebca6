/** API types and pure status helpers for the volumes of all nodes, as the managers report them. */
import type { Finding } from "../findings/finding";
import { type Health, applyFindings } from "../health";
import { formatCount } from "../ui/units";

export interface Replica {
  Node: string;
  State: string; // state of the node
  Taken: string | null; // null while the first snapshot is being replicated
}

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

/** The fields after `Services` are present only for cluster-managed volumes, which have a primary (`Home`). */
export interface Volume {
  Name: string;
  Home: string; // name of the primary node
  Nodes: { Name: string; State: string }[];
  BackupEntry?: ComposeEntry | null; // null if it cannot have a backup schedule
  Services: string[];
  AsideOf?: string; // the volume whose earlier data this is; set by `mergeVolumes`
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

/** Returns the entry for a volume that only this node knows about so far. */
export const localVolume = (Name: string, node: string): Volume => ({
  Name,
  Home: "",
  Nodes: [{ Name: node, State: "ready" }],
  Services: [],
});

/** Returns the cluster's volumes plus the local volumes that the managers do not know about. */
export function mergeVolumes(cluster: readonly Volume[], localNames: readonly string[], node: string): Volume[] {
  const known = new Set(cluster.map(({ Name }) => Name));
  const local = localNames.filter((name) => !known.has(name)).map((name) => localVolume(name, node));
  const origins = new Map(cluster.flatMap(({ Name, Aside = [] }) => Aside.map((aside) => [aside.Name, Name] as const)));
  return [...cluster, ...local].map((volume) =>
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

/** Labels the volume's state. The most important condition takes precedence. */
function describeVolumeState(volume: Volume): Health {
  const { Home, Wanted = 0, Copies = [], AsideOf, Moving, Closed, Note, Trouble } = volume;
  const state = volume.HomeState;
  const readyReplicas = Copies.filter(({ Taken }) => Taken).length;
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

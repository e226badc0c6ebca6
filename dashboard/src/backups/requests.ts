/** Lists and restores backups with the requests of `shoal volume snapshots` and `shoal volume restore`. */
import { type ProgressMessage, formatProgress, getJson, postForJsonLines, postWithProgress, sendJson } from "../api";
import type { ReportProgress } from "../ui/toast";
import type { NodeFailure } from "../ui/unreachable-nodes";

export const BACKUPS_PATH = "/shoal/v1/volumes";
const POLL_INTERVAL_MS = 500;

export interface Target {
  Name: string;
  Repository: string;
}

export interface Snapshot {
  ID: string;
  Volume: string;
  Node: string; // ID of the node that took it
  Time: string;
  Tags: string[];
  Size?: number | null; // unknown for the backups of earlier releases
  StoredOn?: string[]; // IDs of the nodes that have it in their own directory; empty if every node can read it
  Target: string; // set by `fetchSnapshots`
}

export interface SnapshotListing {
  Snapshots: Snapshot[];
  Unreachable: NodeFailure[];
}

export interface RestoreRequest {
  Volume: string;
  Target: string;
  At: string;
  To: string;
  On: string; // "" for the node that has the volume
  UseReserve?: boolean;
}

export interface RestorePlan {
  Warnings?: string[];
  MissedBackup?: string; // the warning about a newer backup on another node
  MayNotFit?: boolean; // the last warning is about space
}

interface RestoreStatus {
  State: "stopping" | "restoring" | "restored" | "failed";
  Message: string;
}

/** Returns the backups of one volume, or of all if `Volume` is "". */
export async function fetchSnapshots(Target: string, Volume: string): Promise<SnapshotListing> {
  const listing = await sendJson<SnapshotListing>("POST", `${BACKUPS_PATH}/snapshots?nodes=1`, { Target, Volume });
  return { ...listing, Snapshots: listing.Snapshots.map((snapshot) => ({ ...snapshot, Target })) };
}

/** Backs up a volume. Aborting `signal` closes the connection, which stops the backup on its node. */
export async function backUpVolume(
  request: { Volume: string; Target: string; On: string },
  report: ReportProgress,
  signal: AbortSignal,
): Promise<void> {
  const messages = await postForJsonLines<ProgressMessage & { aux?: unknown }>(
    `${BACKUPS_PATH}/backup`,
    request,
    signal,
  );
  let isSaved = false;
  for await (const message of messages) {
    if (message.error) throw new Error(message.error);
    if (message.status) report(formatProgress(message));
    isSaved ||= Boolean(message.aux);
  }
  if (!isSaved) throw new Error("The connection closed before the backup was complete.");
}

/** Returns what the user should know before a restore. If this request fails, the restore reports the cause. */
export function fetchRestorePlan(request: RestoreRequest): Promise<RestorePlan> {
  return sendJson<RestorePlan>("POST", `${BACKUPS_PATH}/restore/plan`, request).catch(() => ({}));
}

/** Returns the warnings that need consent. A lack of space does only in place, where services stop first. */
export function listRestoreHarms(
  { Warnings = [], MissedBackup, MayNotFit }: RestorePlan,
  isInPlace: boolean,
): string[] {
  const shortage = isInPlace && MayNotFit ? Warnings.at(-1) : undefined;
  return Warnings.filter((warning) => warning === MissedBackup || warning === shortage);
}

export async function restoreAsNewVolume(request: RestoreRequest, report: ReportProgress): Promise<void> {
  report("Reading the backup.");
  await postWithProgress(
    `${BACKUPS_PATH}/restore`,
    request,
    (message) => message.status && report(`${formatProgress(message)}.`),
  ).catch((error: Error) => failRestore(request, error.message));
}

/** Follows a restore for which the managers stop and restart the volume's services. It continues if the tab closes. */
export async function restoreInPlace(request: RestoreRequest, report: ReportProgress): Promise<void> {
  const response = sendJson<{ ID: string }>("POST", `${BACKUPS_PATH}/restore/in-place`, request);
  const { ID } = await response.catch((error: Error) => failRestore(request, error.message));
  for (;;) {
    const { State, Message } = await getJson<RestoreStatus>(`/shoal/v1/cluster/restores/${ID}`);
    if (State === "failed") failRestore(request, Message);
    if (State === "restored" && Message) throw new Error(`Restored ${request.Volume}, but ${Message}`);
    if (State === "restored") return;
    report(`Restoring ${request.Volume}: ${Message}.`);
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
}

function failRestore({ Volume }: RestoreRequest, reason: string): never {
  throw new Error(`Failed to restore ${Volume}: ${reason}`);
}

/** Lists and restores backups with the requests of `shoal volume snapshots` and `shoal volume restore`. */
import { formatProgress, getJson, postWithProgress, sendJson } from "../api";
import type { ReportProgress } from "../ui/toast";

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

/** Returns the backups of one volume, or of all if `Volume` is "", newest first. */
export async function fetchSnapshots(Target: string, Volume: string): Promise<Snapshot[]> {
  const snapshots = await sendJson<Snapshot[]>("POST", `${BACKUPS_PATH}/snapshots`, { Target, Volume });
  return snapshots.reverse();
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

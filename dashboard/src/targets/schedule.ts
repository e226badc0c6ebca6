/** Reads and formats the cluster's backup schedule. The managers parse what the user enters. */
import { ApiError, getJson } from "../api";
import { durationCodec } from "../services/codecs";
import { shellCommand } from "../ui/shell";

export const SCHEDULE_PATH = "/shoal/v1/cluster/backup/schedule";

export interface Schedule {
  To: string;
  Every: number; // nanoseconds
  Keep?: Record<string, number>;
}

export interface ScheduleReport {
  Schedule: Schedule;
  HasPassphrase: boolean;
  Requests: number;
  Status: { ServedRequests?: number; LastSuccessAt?: string; Failures?: number; Error?: string };
}

/** A schedule in the command line's syntax. */
export type ScheduleText = Record<keyof Schedule, string>;

/** Returns null if the cluster has no schedule. */
export async function fetchSchedule(): Promise<ScheduleReport | null> {
  try {
    return await getJson<ScheduleReport>(SCHEDULE_PATH);
  } catch (error) {
    if (error instanceof ApiError && error.status === 404) return null;
    throw error;
  }
}

export function formatSchedule({ To, Every, Keep = {} }: Schedule): ScheduleText {
  const counts = Object.entries(Keep).map(([period, count]) => `${period}=${count}`);
  return { To, Every: durationCodec.format(Every), Keep: counts.join(",") };
}

export function formatScheduleCommand({ To, Every, Keep }: ScheduleText, setsPassphrase: boolean): string {
  const words = ["shoal", "cluster", "backup-schedule", "set", To, "--every", Every.trim()];
  if (Keep.trim()) words.push("--keep", Keep.trim());
  if (setsPassphrase) words.push("--passphrase-file", "passphrase");
  return shellCommand(words);
}

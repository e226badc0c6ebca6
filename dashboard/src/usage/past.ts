/** API types and pure helpers for the multi-day usage history of services and nodes. */
import type { Figure } from "./history";
import type { Point } from "../ui/chart";

export interface Used {
  ID: string;
  Name: string;
  Points: number[][]; // start, duration in seconds, cpu in cores, memory in bytes, network in bytes/s or disk in bytes
}

export interface Past {
  Since: number;
  Services: Used[];
  Nodes: Used[];
  Missing: string[]; // managers that did not respond
}

const FINE = 300; // seconds between points; multi-day ranges use one hour instead

/** Returns the start times of the points in a response. All its charts share this time axis. */
export function times({ Services, Nodes }: Past): number[] {
  const all = [...Services, ...Nodes].flatMap(({ Points }) => Points);
  const known = [...new Set(all.map(([at]) => at!))].sort((a, b) => a - b);
  if (!known.length) return [];
  const step = all.some(([, seconds]) => seconds! > FINE) ? 3600 : FINE;
  return Array.from({ length: (known.at(-1)! - known[0]!) / step + 1 }, (_, index) => known[0]! + index * step);
}

/** Returns one metric at the given times, with null for missing values. */
export function series({ Points }: Used, figure: Figure, times: readonly number[]): Point[] {
  const known = new Map(Points.map((point) => [point[0], point[figure + 2]]));
  return times.map((at) => ({ at, value: known.get(at) ?? null }));
}

/** Returns the maximum of one metric. */
export const peak = ({ Points }: Used, figure: Figure): number =>
  Points.reduce((most, point) => Math.max(most, point[figure + 2] ?? 0), 0);

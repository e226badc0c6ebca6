/** API types and pure helpers for the multi-day usage history of services and nodes. */
import type { Metric } from "./buffer";
import type { Point } from "../ui/chart";

export interface UsageSeries {
  ID: string;
  Name: string;
  Points: number[][]; // start, duration in seconds, cpu in cores, memory in bytes, network in bytes/s or disk in bytes
}

export interface UsageHistory {
  Since: number;
  Services: UsageSeries[];
  Nodes: UsageSeries[];
  Missing: string[]; // managers that did not respond
}

const FINE_STEP_SECONDS = 300; // seconds between points; multi-day ranges use one hour instead

/** Returns the start times of the points in a response. All its charts share this time axis. */
export function timeAxis({ Services, Nodes }: UsageHistory): number[] {
  const points = [...Services, ...Nodes].flatMap(({ Points }) => Points);
  const starts = [...new Set(points.map(([at]) => at!))].sort((a, b) => a - b);
  if (!starts.length) return [];
  const step = points.some(([, seconds]) => seconds! > FINE_STEP_SECONDS) ? 3600 : FINE_STEP_SECONDS;
  return Array.from({ length: (starts.at(-1)! - starts[0]!) / step + 1 }, (_, index) => starts[0]! + index * step);
}

/** Returns one metric at the given times, with null for missing values. */
export function metricSeries({ Points }: UsageSeries, metric: Metric, timestamps: readonly number[]): Point[] {
  const valuesByTime = new Map(Points.map((point) => [point[0], point[metric + 2]]));
  return timestamps.map((at) => ({ at, value: valuesByTime.get(at) ?? null }));
}

/** Returns the maximum of one metric. */
export const peakValue = ({ Points }: UsageSeries, metric: Metric): number =>
  Points.reduce((max, point) => Math.max(max, point[metric + 2] ?? 0), 0);

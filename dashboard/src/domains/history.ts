/** API types and pure helpers for a route's request history. */
import type { Point } from "../ui/chart";

export type Count = "Total" | "Failed";
export type Percentile = "P50" | "P95" | "P99" | "Max";
type HistoryPoint = Record<"At" | Count, number> & Record<Percentile, number | null>;

export interface RouteHistory {
  Since: number;
  Until: number;
  Step: number; // seconds
  Points: HistoryPoint[]; // only the steps with requests
  Deploys: { At: number; Stack: string; Revision: number }[];
  Missing: string[]; // managers that did not respond
}

/** Returns one field for every step of the range, with `fallback` for steps without a value. */
export function historySeries(history: RouteHistory, field: Count | Percentile, fallback: 0 | null): Point[] {
  const { Since, Until, Step, Points } = history;
  const values = new Map(Points.map((point) => [point.At, point[field]]));
  const series: Point[] = [];
  for (let at = Since - (Since % Step); at <= Until; at += Step) series.push({ at, value: values.get(at) ?? fallback });
  return series;
}

import { expect, test } from "vitest";
import { CPU, MEMORY } from "./buffer";
import { type UsageHistory, type UsageSeries, peakValue, metricSeries, timeAxis } from "./series";

const series = (Name: string, ...Points: number[][]): UsageSeries => ({ ID: Name, Name, Points });
const history = (...Services: UsageSeries[]): UsageHistory => ({ Since: 0, Services, Nodes: [], Missing: [] });

test("all series share one time axis, with gaps for missing points", () => {
  const web = series("web", [300, 300, 0.5, 10, 0], [1200, 300, 2, 30, 0]);
  const timestamps = timeAxis(history(web, series("db", [600, 300, 1, 1, 1])));
  expect(timestamps).toEqual([300, 600, 900, 1200]);
  expect(metricSeries(web, CPU, timestamps).map(({ value }) => value)).toEqual([0.5, null, null, 2]);
  expect(peakValue(web, MEMORY)).toBe(30);
});

test("the last hourly point can be incomplete", () => {
  expect(timeAxis(history(series("web", [3600, 3600, 1, 1, 1], [7200, 600, 1, 1, 1])))).toEqual([3600, 7200]);
  expect(timeAxis(history())).toEqual([]);
});

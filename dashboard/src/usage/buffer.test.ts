import { expect, test } from "vitest";
import { CPU, SERVER_ERRORS, UsageBuffer, MEMORY, SAMPLE_COUNT, LATENCY } from "./buffer";

const values = (history: UsageBuffer, ids: string[]) => history.sums("tasks", ids, CPU).map(({ value }) => value);

test("sums are in time order, with gaps for missing samples", () => {
  const history = new UsageBuffer();
  history.add({ at: 1, tasks: { a: [1, 10], b: [2, 20] }, nodes: {} });
  history.add({ at: 2, tasks: { b: [3, 30] }, nodes: {} });
  history.add({ at: 3, tasks: {}, nodes: {} });
  expect(values(history, ["a", "b"]).slice(-4)).toEqual([null, 3, 3, null]);
  expect(history.sums("tasks", ["b"], MEMORY).at(-2)).toEqual({ at: 2, value: 30 });
  expect(history.latest("tasks", "b", CPU)).toBe(null);
});

test("old samples and tasks without samples are evicted", () => {
  const history = new UsageBuffer();
  history.add({ at: 0, tasks: { gone: [9] }, nodes: {} });
  for (let at = 1; at <= SAMPLE_COUNT + 5; at++) history.add({ at, tasks: { a: [at] }, nodes: {} });
  expect(values(history, ["a"])).toEqual(Array.from({ length: SAMPLE_COUNT }, (_, index) => index + 6));
  expect(history.tasks.get("gone")).toBeUndefined();
});

test("latency is null for samples without requests", () => {
  const history = new UsageBuffer();
  history.add({ at: 1, tasks: {}, nodes: {}, web: { shop: [[0, 6, 0, 0, 1], 1, 0.5] } });
  history.add({ at: 2, tasks: {}, nodes: {}, web: { shop: [[0, 0, 0, 0, 0], 0, 0.5] } });
  history.add({ at: 3, tasks: {}, nodes: {} });
  const last = (metric: 2 | 3) => history.sums("web", ["shop"], metric).map(({ value }) => value);
  expect(last(SERVER_ERRORS).slice(-3)).toEqual([2, 0, null]);
  expect(last(LATENCY).slice(-3)).toEqual([0.5, null, null]);
  expect(history.meanRequestRate("shop")).toBe(3.5);
  expect(history.meanRequestRate("blog")).toBe(null);
});

import { expect, test } from "vitest";
import { groupFindings, formatNodeList } from "./findings";

test("identical findings from several nodes are merged in server order", () => {
  const disk = { level: "error", topic: "disk", text: "full", next: "free it" };
  const clock = { level: "warning", topic: "clock", text: "late", next: "", node: "a" };
  const result = groupFindings([{ ...disk, node: "a" }, clock, { ...disk, node: "b" }]);
  expect(result.map(({ text, nodes }) => [text, nodes])).toEqual([
    ["full", ["a", "b"]],
    ["late", ["a"]],
  ]);
});

test("a long node list is truncated", () => {
  expect(formatNodeList([])).toBe("Cluster");
  expect(formatNodeList(["a", "b", "c"], 2)).toBe("a, b and 1 more");
});

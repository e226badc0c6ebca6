import { expect, test } from "vitest";
import { describeMissedPaths } from "./missed-paths";

test("a missed path is reported once, with the newest snapshot that misses it", () => {
  const warnings = describeMissedPaths([
    { ID: "c", Volume: "db", Tags: ["epoch-1"] },
    { ID: "b", Volume: "db", Tags: ["misses-/pg/a%2Cb"] },
    { ID: "a", Volume: "db", Tags: ["misses-/pg/a%2Cb"] },
  ]);
  expect(warnings).toEqual([expect.stringContaining("snapshot b are incomplete: they do not contain /pg/a,b,")]);
});

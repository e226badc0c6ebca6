import { expect, test } from "vitest";
import { pageUrl, parseLocation } from "./url";

test.each([["a/b"], ["<b>?x=1#y&z"], ["50%"], ["ü ñ"]])("a URL round-trips the name %s", (name) => {
  const { page, segments, query } = parseLocation(pageUrl("stacks", name, { q: name }));
  expect([page, segments, query.get("q")]).toEqual(["stacks", [name], name]);
});

test("an empty URL selects the overview, and malformed escapes are tolerated", () => {
  expect(parseLocation("").page).toBe("");
  expect(parseLocation("#/").page).toBe("");
  expect(parseLocation("#/tasks/%zz").segments).toEqual(["%zz"]);
});

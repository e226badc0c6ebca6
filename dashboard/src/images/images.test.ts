import { expect, test } from "vitest";
import type { Reference } from "../resources/consumers";
import { referencesToTag, splitImageReference } from "./registry";

test("an image reference splits into repository, tag and digest", () => {
  expect(splitImageReference("localhost:5000/team/app:1.0@sha256:ab")).toEqual(["team/app", "1.0", "sha256:ab"]);
  expect(splitImageReference("team/app")).toEqual(["team/app", "latest", ""]);
  expect(splitImageReference("registry.example:443/app")).toEqual(["app", "latest", ""]);
});

test("references match a tag by name or digest, once for each holder", () => {
  const references = [
    ["0", "a:5/app:1"],
    ["0", "@sha256:x"],
    ["1", "a:5/app:2"],
    ["2", "@sha256:x"],
    ["3", "a:5/other:1"],
  ].map(([ID, Resource]) => ({ ID, Resource }) as Reference);
  const tag = { tag: "1", digest: "sha256:x", size: 1, media_type: "", at: null };
  expect(referencesToTag(references, "app", tag).map(({ ID }) => ID)).toEqual(["0", "2"]);
});

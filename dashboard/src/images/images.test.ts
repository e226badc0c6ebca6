import { expect, test } from "vitest";
import type { Service } from "../state";
import { splitImageReference, servicesUsingTag } from "./registry";

test("an image reference splits into repository, tag and digest", () => {
  expect(splitImageReference("localhost:5000/team/app:1.0@sha256:ab")).toEqual(["team/app", "1.0", "sha256:ab"]);
  expect(splitImageReference("team/app")).toEqual(["team/app", "latest", ""]);
  expect(splitImageReference("registry.example:443/app")).toEqual(["app", "latest", ""]);
});

test("services match a tag by digest if pinned, otherwise by name", () => {
  const services = ["a:5/app:1", "a:5/app:2", "a:5/app:2@sha256:x", "a:5/other:1"].map(
    (image, id) => ({ id: String(id), image }) as Service,
  );
  const tag = { tag: "1", digest: "sha256:x", size: 1, media_type: "", at: null };
  expect(servicesUsingTag(services, "app", tag).map(({ id }) => id)).toEqual(["0", "2"]);
});

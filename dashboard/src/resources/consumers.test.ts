import { expect, test } from "vitest";
import { type Reference, findConsumers } from "./consumers";

test("a network lists the containers of all nodes, and those of this node once", () => {
  const attached = (ID: string): Reference => ({
    Resource: "n1",
    Kind: "container",
    ID,
    Name: `${ID} on db2`,
    Reason: "running",
  });
  const local = { Id: "c1", Names: ["/cache"], NetworkSettings: { Networks: { backend: { NetworkID: "n1" } } } };
  const consumers = findConsumers([attached("c1"), attached("c2"), attached("c3")], [local]);
  expect(consumers.get("n1")?.map(({ name }) => name)).toEqual(["container c2 on db2", "container c3 on db2", "cache"]);
});

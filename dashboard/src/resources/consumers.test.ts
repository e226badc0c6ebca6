import { expect, test } from "vitest";
import { type Reference, findConsumers } from "./consumers";

test("the anonymous volume of a task belongs to its service, and a named one lists the service once", () => {
  const reference: Reference = { Resource: "data", Kind: "service", ID: "s1", Name: "redis", Reason: "spec" };
  const Labels = {
    "com.docker.swarm.task.id": "t1",
    "com.docker.swarm.service.id": "s1",
    "com.docker.swarm.service.name": "redis",
  };
  const anonymous = "3f9a".repeat(16);
  const Mounts = ["data", anonymous].map((Name) => ({ Type: "volume", Name }));
  const consumers = findConsumers("volumes", [reference], [{ Id: "c1", Names: ["/redis.1.t1"], Labels, Mounts }]);
  expect([...consumers].map(([volume, users]) => [volume, users.map(({ name }) => name)])).toEqual([
    ["data", ["redis"]],
    [anonymous, ["redis"]],
  ]);
});

import { expect, test } from "vitest";
import type { Reference } from "../resources/consumers";
import type { MountingContainer, Volume } from "./cluster";
import { listVolumeConsumers } from "./consumers";

const data: Volume = { Name: "data", Home: "", Nodes: [{ ID: "n2", Name: "db2", State: "ready" }], Services: [] };
const standalone: MountingContainer = { ID: "c1", Name: "cache", Node: "db2", Service: "", ServiceID: "" };
const task: MountingContainer = { ...standalone, Name: "redis.1.t1", Service: "redis", ServiceID: "s1" };
const reference: Reference = { Resource: "data", Kind: "service", ID: "s1", Name: "redis", Reason: "spec" };

test("a service is listed once, and a standalone container with its node", () => {
  const consumers = listVolumeConsumers({ ...data, Containers: [task, standalone] }, [reference], []);
  expect(consumers?.map(({ name }) => name)).toEqual(["redis", "cache on db2"]);
});

test("a task needs its anonymous volume, but not a named one that its service has dropped", () => {
  const isIdle = (Anonymous: boolean) =>
    listVolumeConsumers({ ...data, Anonymous, Containers: [task] }, [], [])![0]!.isIdle;
  expect(isIdle(true)).toBeFalsy();
  expect(isIdle(false)).toBe(true);
});

test("a volume is unused only if all of its nodes responded", () => {
  expect(listVolumeConsumers(data, [], [{ ID: "n3", Node: "db3", Reason: "it is down" }])).toEqual([]);
  expect(listVolumeConsumers(data, [], [{ ID: "n2", Node: "db2", Reason: "it is down" }])).toBeNull();
});

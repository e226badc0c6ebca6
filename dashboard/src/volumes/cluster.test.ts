import { expect, test } from "vitest";
import { type Volume, volumeHealth, markSetAside, newestSnapshotTime } from "./cluster";

const data: Volume = {
  Name: "shop_data",
  Home: "db1",
  HomeState: "ready",
  Nodes: [{ ID: "n1", Name: "db1", State: "ready" }],
  Services: ["shop_db"],
  Wanted: 2,
  Copies: [
    { Node: "db2", State: "ready", Taken: "2026-01-01T00:00:00Z" },
    { Node: "db3", State: "ready", Taken: "2026-01-01T00:01:00Z" },
  ],
};

const localVolume = (Name: string, node: string, State = "ready"): Volume => ({
  Name,
  Home: "",
  Nodes: [{ ID: node, Name: node, State }],
  Services: [],
});

test("the most important condition determines the status", () => {
  const describeHealth = (change: Partial<Volume>): string => {
    const { tone, label, reason } = volumeHealth({ ...data, ...change }, []);
    return `${tone} ${label}: ${reason}`;
  };
  const Aside = [{ Node: "db2", Name: "shop_data.before-2" }];
  const Trouble = "no node can hold a replica";
  expect(describeHealth({})).toBe("good replicated: ");
  expect(describeHealth({ Aside, Copies: data.Copies!.slice(1) })).toBe("busy replicating: 1 of 2 replicas");
  const outdated = data.Copies!.map((replica) => ({ ...replica, Outdated: true }));
  expect(describeHealth({ Copies: outdated })).toBe("busy replicating: 0 of 2 replicas");
  expect(describeHealth({ Aside, Trouble })).toBe(`busy degraded: ${Trouble}`);
  expect(describeHealth({ Trouble, Moving: "db2", Closed: true })).toBe(
    "busy moving to db2: services are stopped for the final sync",
  );
  const Losses = [{ At: "2026-01-01T00:02:00Z", Message: "resumed from a replica", Next: "" }];
  expect(describeHealth({ Trouble, Losses })).toBe("off data lost: resumed from a replica");
  expect(describeHealth({ Trouble, HomeState: "down" })).toBe("off unavailable: primary node db1 is down");
});

test("set-aside data is labeled as leftover, and the live volume is not", () => {
  const live = { ...data, Aside: [{ Node: "db2", Name: "shop_data.before-2" }] };
  const volumes = markSetAside([live, localVolume("shop_data.before-2", "db2")]);
  expect(volumes.map((volume) => volumeHealth(volume, []).label)).toEqual(["replicated", "leftover data"]);
});

test("a volume without a primary has the state of its node, unless its removal is pending", () => {
  const lost = localVolume("new", "db1", "down");
  expect(volumeHealth(lost, []).label).toBe("unavailable");
  expect(volumeHealth({ ...lost, Removing: ["db1"] }, []).label).toBe("removal pending");
  expect(volumeHealth(localVolume("new", "db1"), []).label).toBe("available");
});

test("the snapshot time is that of the newest replica", () => {
  expect(newestSnapshotTime(data)).toBe(Date.UTC(2026, 0, 1, 0, 1) / 1000);
  expect(newestSnapshotTime(localVolume("new", "db1"))).toBeUndefined();
});

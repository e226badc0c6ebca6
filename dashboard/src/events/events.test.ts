import { expect, test } from "vitest";
import { rowFromEvent, rowFromAuditRecord, rowMatches, summarizeAttributes } from "./rows";

test("old and new attributes merge into one change", () => {
  const attributes = { name: "web", "replicas.old": "2", "replicas.new": "3", "updatestate.new": "updating" };
  expect(summarizeAttributes(attributes)).toBe("replicas 2 → 3, state updating");
});

test("a task container is named by its service and slot", () => {
  const id = "ab".repeat(32);
  const event = {
    Type: "container",
    Action: "exec_create: sh -c true",
    Actor: { ID: id, Attributes: { name: `web.1.${"a1".repeat(12)}b`, execID: id, "com.docker.swarm.task.id": "x" } },
    time: 5,
    timeNano: 5_250_000_000,
  };
  expect(rowFromEvent(event)).toMatchObject({
    at: 5.25,
    action: "exec create",
    name: "web.1",
    summary: "sh -c true, execID abababababab",
  });
});

test("an audit record shows the user and the change, and is searchable", () => {
  const object = { Kind: "service", ID: "s1", Name: "web", Action: "update", Fields: ["Mode.Replicated.Replicas"] };
  const record = rowFromAuditRecord({
    Revision: 7,
    Time: "2026-01-02T03:04:05.000000Z",
    User: "ann",
    Role: "admin",
    Address: "",
    Node: "host-1",
    Action: "POST /services/web/update",
    Objects: [object, { ...object, Name: "db", Fields: [] }],
    More: 2,
  });
  expect(record).toMatchObject({ actor: "ann@host-1", name: "web" });
  expect(record.summary).toBe("Mode.Replicated.Replicas, update service db, and 2 more");
  expect(rowMatches(record, "ANN service")).toBe(true);
  expect(rowMatches(record, "ann node")).toBe(false);
});

import { beforeEach, expect, test, vi } from "vitest";
import { getJson, sendJson } from "../api";
import type { Service } from "../state";
import { startServices, stopServices } from "./lifecycle";

vi.mock("../token", () => ({ authorizationHeader: () => "" }));
vi.mock("../api", async (original) => ({ ...(await original<object>()), getJson: vi.fn(), sendJson: vi.fn() }));

const services = [{ id: "web" }, { id: "run" }, { id: "deleted" }] as Service[];

beforeEach(() => {
  vi.resetAllMocks();
  const stopped = { Stopped: true, Health: { State: "well" } };
  vi.mocked(getJson).mockResolvedValue([
    { ID: "web", Spec: { Name: "web" }, ...stopped },
    { ID: "run", Spec: { Name: "run" }, ...stopped },
  ]);
});

test("one request stops all services that still exist", async () => {
  await stopServices(services, vi.fn());
  expect(vi.mocked(sendJson).mock.calls).toEqual([
    ["POST", "/shoal/v1/cluster/services/stop", { Services: ["web", "run"] }],
  ]);
});

test("starting a stack names no service, and returns the notes about skipped jobs", async () => {
  vi.mocked(sendJson).mockResolvedValue({ Skipped: ["run"], Notes: ["not running run again"] });
  expect(await startServices(services)).toEqual(["not running run again"]);
  expect(vi.mocked(sendJson).mock.calls[0]?.[2]).toEqual({ Services: ["web", "run"], Named: [] });
});

test("stopping one service reports that the user named it", async () => {
  await stopServices(services, vi.fn(), true);
  expect(vi.mocked(sendJson).mock.calls[0]?.[2]).toMatchObject({ IsNamed: true });
});

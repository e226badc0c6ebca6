import { beforeEach, expect, test, vi } from "vitest";
import { getJson, sendJson } from "../api";
import { restoreInPlace } from "./requests";

vi.mock("../api", () => ({ getJson: vi.fn(), sendJson: vi.fn() }));

const request = { Volume: "data", Target: "spare", At: "snapshot:abc", To: "data", On: "" };

beforeEach(() => {
  vi.resetAllMocks();
  vi.useFakeTimers();
  vi.mocked(sendJson).mockResolvedValue({ ID: "r1" });
});

test("an in-place restore is one request, after which the page only reports progress", async () => {
  vi.mocked(getJson)
    .mockResolvedValueOnce({ State: "stopping", Message: "waiting for db to stop" })
    .mockResolvedValueOnce({ State: "restored", Message: "" });
  const report = vi.fn();
  await Promise.all([restoreInPlace(request, report), vi.runAllTimersAsync()]);

  expect(vi.mocked(sendJson).mock.calls).toEqual([["POST", "/shoal/v1/volumes/restore/in-place", request]]);
  expect(report.mock.calls).toEqual([["Restoring data: waiting for db to stop."]]);
});

test("a failed restore reports the cause", async () => {
  vi.mocked(getJson).mockResolvedValue({ State: "failed", Message: "disk full" });
  await expect(restoreInPlace(request, vi.fn())).rejects.toThrow("Failed to restore data: disk full");
});

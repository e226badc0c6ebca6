import { expect, test, vi } from "vitest";
import { sendJson } from "../api";
import { planServiceUpdate } from "./plan";
import { type ServiceDetails, inspectService, updateService } from "./requests";

vi.mock("../api", () => ({ sendJson: vi.fn() }));
vi.mock("../deploy/plan", () => ({}));
vi.mock("../deploy/review", () => ({}));
vi.mock("./requests", () => ({ inspectService: vi.fn(), updateService: vi.fn() }));

const atVersion = (Index: number) => ({ ID: "web", Version: { Index }, Spec: {} }) as ServiceDetails;

test.each([
  ["the current version if the manager checks the plan", { ID: "plan" }, 2],
  ["the planned version if the manager ignores plans", {}, 1],
])("an update names %s", async (_, plan, version) => {
  vi.mocked(inspectService).mockReset().mockResolvedValueOnce(atVersion(1)).mockResolvedValue(atVersion(2));
  vi.mocked(sendJson).mockResolvedValue(plan);

  const pending = await planServiceUpdate("web", async ({ Spec }) => Spec);
  await pending.send("plan=plan");
  expect(vi.mocked(updateService).mock.lastCall?.[0].Version.Index).toBe(version);
});

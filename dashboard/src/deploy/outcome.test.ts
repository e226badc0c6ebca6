import { expect, test } from "vitest";
import type { Revision } from "../stacks/history";
import { findEditedRevision, readOutcome } from "./outcome";

function revision(number: number, Status: NonNullable<Revision["Status"]>, State?: string): Revision {
  return { Number: number, At: "", Status, Progress: { web: { ...(State && { State }), Error: "exit 7" } } };
}

const serving = (number: number) => [{ Revision: number, Source: null, Services: ["web"] }];

test("the outcome is the revision's status", () => {
  const failed = { ...revision(2, "failed", "rolled back"), Message: "shop_web: exit 7" };
  expect(readOutcome(failed)).toEqual({ status: "failed", message: "shop_web: exit 7" });
  expect(readOutcome(revision(2, "succeeded", "stable")).status).toBe("succeeded");
});

test("a revision that is deployed again does not succeed before its services do", () => {
  expect(readOutcome(revision(1, "succeeded")).status).toBe("deploying");
  expect(readOutcome(revision(1, "succeeded", "failed"))).toEqual({ status: "failed", message: "web: exit 7" });
});

test("the editor skips a revision only if it was rolled back", () => {
  const edited = (state: string, Serving = serving(1)) =>
    findEditedRevision({ Revisions: [revision(1, "succeeded", "stable"), revision(2, "failed", state)], Serving });
  expect(edited("rolled back")?.Number).toBe(1);
  expect(edited("failed")?.Number).toBe(2);
  expect(edited("rolled back", [])?.Number).toBe(2);
});

/** Pure functions that read what the managers have recorded about a stack's revisions. */
import type { Revision, StackDetails } from "../stacks/history";

export interface Outcome {
  status: NonNullable<Revision["Status"]>;
  message: string;
}

/** Returns a deploy's outcome. A revision keeps its success when it is deployed again, so its services' records decide. */
export function readOutcome({ Status = "", Message = "", Progress = {} }: Revision): Outcome {
  if (Status !== "succeeded") return { status: Status, message: Message };
  const records = Object.entries(Progress).map(([key, { State = "deploying", Error = "" }]) => ({ key, State, Error }));
  const failed = records.find(({ State }) => State === "failed" || State === "rolled back");
  if (failed) return { status: "failed", message: `${failed.key}: ${failed.Error}` };
  return { status: records.some(({ State }) => State === "deploying") ? "deploying" : "succeeded", message: "" };
}

export function wasRolledBack({ Progress = {} }: Revision): boolean {
  return Object.values(Progress).some(({ State }) => State === "rolled back");
}

/** Returns the revision to edit: the current one, or the newest that serves if that was rolled back. */
export function findEditedRevision(details: Pick<StackDetails, "Revisions" | "Serving">): Revision | undefined {
  const current = details.Revisions.at(-1);
  if (!current || !wasRolledBack(current)) return current;
  const serving = details.Serving.at(-1)?.Revision;
  return details.Revisions.find(({ Number }) => Number === serving) ?? current;
}

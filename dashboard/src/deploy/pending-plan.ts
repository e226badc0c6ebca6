/** Plans the editor's deploys and rollbacks, and applies them. */
import { ApiError, getJson, sendJson } from "../api";
import { stacks } from "../live";
import { session } from "../session";
import { type StrictSetting, fetchStackDetails, stackPath, strictPath } from "../stacks/history";
import { type Deployment, fetchDeployedSpecs, withRunningImages } from "./running-images";
import type { Plan } from "./steps";

export interface PendingPlan {
  plan: Plan;
  /** Whether the plan's stops need no consent, because the stack is not strict. */
  passesStops: boolean;
  /** Accepts the plan's stops. Returns the changes that were made, or a new plan if the managers have found other stops. */
  apply: () => Promise<{ applied: Plan } | { stopped: PendingPlan }>;
}

export async function planDeployment(name: string, text: string, revision: number): Promise<PendingPlan> {
  const current = stacks.value.has(name) ? (await fetchStackDetails(name)).Revisions.at(-1) : undefined;
  const deployed = Object.keys(current?.Contents ?? {}); // these need no file
  const request = { name, text, deployed, revision };
  const parsed = await sendJson<{ deployment: Deployment }>("POST", "/dashboard/project", request);
  const deployment = withRunningImages(name, parsed.deployment, current ? await fetchDeployedSpecs(name) : []);
  return planParsedDeployment(name, deployment);
}

/** `knownStops` have stopped the previous attempt. */
async function planParsedDeployment(
  name: string,
  deployment: Deployment,
  knownStops: readonly string[] = [],
): Promise<PendingPlan> {
  // The managers never stop a deployment that lacks `AcceptedStops`.
  const post = (query: string, accepted: string[]): Promise<Plan> =>
    sendJson<Plan>("POST", `${stackPath(name)}${query}`, { ...deployment, AcceptedStops: accepted });

  const plan = await post("?dry-run=1", []);
  const stops = [...new Set([...(plan.Stops ?? []), ...knownStops])];
  const passesStops = stops.length > 0 && !(await getJson<StrictSetting>(strictPath(name))).Strict;

  const apply: PendingPlan["apply"] = async () => {
    try {
      return { applied: await post("", stops) };
    } catch (error) {
      if (!(error instanceof ApiError && error.stops.length)) throw error;
      return { stopped: await planParsedDeployment(name, deployment, error.stops) };
    }
  };
  return { plan: { ...plan, Stops: stops }, passesStops, apply };
}

/** Like `shoal rollback --to`, a rollback to a chosen revision never stops. */
export async function planRollback(name: string, revision: number): Promise<PendingPlan> {
  const author = session.value?.user?.name ?? "";
  const post = (params: object): Promise<Plan> =>
    sendJson<Plan>(
      "POST",
      `${stackPath(name)}/rollback?${new URLSearchParams({ to: String(revision), by: author, ...params })}`,
    );
  const plan = await post({ "dry-run": "1" });
  return { plan: { ...plan, Stops: [] }, passesStops: false, apply: async () => ({ applied: await post({}) }) };
}

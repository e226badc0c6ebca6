/** Plans the editor's deploys, and rollbacks. */
import { getJson, sendJson } from "../api";
import { stacks } from "../live";
import { LOCAL_AUTHOR, type StrictSetting, fetchStackDetails, stackPath, strictPath } from "../stacks/history";
import { type PendingPlan, planRequest } from "./review";
import { type Deployment, fetchDeployedSpecs, withRunningImages } from "./running-images";
import type { Plan } from "./steps";

export async function planDeployment(name: string, text: string, revision: number): Promise<PendingPlan> {
  const current = stacks.value.has(name) ? (await fetchStackDetails(name)).Revisions.at(-1) : undefined;
  const deployed = Object.keys(current?.Contents ?? {}); // these need no file
  const request = { name, text, deployed, revision };
  const parsed = await sendJson<{ deployment: Deployment }>("POST", "/dashboard/project", request);
  const deployment = withRunningImages(name, parsed.deployment, current ? await fetchDeployedSpecs(name) : []);

  // The managers never stop a deployment that lacks `AcceptedStops`.
  const post = (query: string, accepted: string[]): Promise<Plan> =>
    sendJson<Plan>("POST", `${stackPath(name)}?${query}`, { ...deployment, AcceptedStops: accepted });
  const plan = await post("dry-run=1", []);
  const stops = plan.Stops ?? [];
  const passesStops = stops.length > 0 && !(await getJson<StrictSetting>(strictPath(name))).Strict;
  return { plan, passesStops, send: (query) => post(query, stops) };
}

export function planRollback(name: string, revision: number): Promise<PendingPlan> {
  const path = `${stackPath(name)}/rollback?to=${revision}&by=${LOCAL_AUTHOR}`;
  return planRequest((query) => sendJson("POST", `${path}&${query}`));
}

/** Requests about the builds of a followed stack, which wait for their result like `shoal stack sync`. */
import { getJson, isRejection, sendJson } from "../api";
import { type RevisionSource, stackPath } from "./history";

const POLL_INTERVAL_MS = 1000;
const REQUEST_TIMEOUT_MS = 15_000;
const MAX_OUTAGE_MS = 30_000; // long enough to move to another manager

export interface Build {
  Number: number;
  Source: RevisionSource;
  Status: "queued" | "building" | "deployed" | "failed" | "canceled";
  Outcome?: string; // the status of its revision, if it has one
  Error: string;
  Revision: number;
}

interface BuildList {
  Builds: Build[];
  Following: boolean;
  PollError: string;
  SyncsServed: number;
}

/** The result of a poll. `isNew` is false if the latest build was deployed before it. */
export interface Poll {
  build: Build | undefined;
  isNew: boolean;
}

export const fetchBuilds = (stack: string): Promise<BuildList> =>
  getJson(`${stackPath(stack)}/builds`, AbortSignal.timeout(REQUEST_TIMEOUT_MS));

async function waitForBuilds(stack: string, isDone: (list: BuildList) => boolean): Promise<BuildList> {
  let answeredAt = performance.now();
  for (;;) {
    const list = await fetchBuilds(stack).catch((error: unknown) => {
      if (isRejection(error)) throw error;
    });
    if (list) {
      answeredAt = performance.now();
      if (!list.Following) throw new Error(`${stack} no longer follows a repository.`);
      if (isDone(list)) return list;
    } else if (performance.now() - answeredAt > MAX_OUTAGE_MS) {
      throw new Error(`The connection was lost. The deploy of ${stack} continues, and Deploys shows its outcome.`);
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
}

/** Posts to `action`, which requests a poll, and returns a function that waits for that poll. */
export async function requestPoll(stack: string, action: string): Promise<() => Promise<Poll>> {
  const before = (await fetchBuilds(stack)).Builds.at(-1);
  const { Request } = await sendJson<{ Request: number }>("POST", `${stackPath(stack)}/${action}`);
  return async () => {
    const { Builds, PollError } = await waitForBuilds(stack, ({ SyncsServed }) => SyncsServed >= Request);
    if (PollError) throw new Error(`Cannot read the repository of ${stack}: ${PollError}`);
    const build = Builds.at(-1);
    const wasDeployed = build?.Number === before?.Number && before?.Status === "deployed" && !isUnfinished(before);
    return { build, isNew: !wasDeployed };
  };
}

function isUnfinished(build: Build | undefined): boolean {
  return ["queued", "building", "deploying"].includes(build?.Outcome ?? build?.Status ?? "");
}

/** Returns the latest build once it has an outcome. A newer commit's build takes the place of the requested one. */
export async function waitForOutcome(stack: string): Promise<Build | undefined> {
  const { Builds } = await waitForBuilds(stack, ({ Builds }) => !isUnfinished(Builds.at(-1)));
  return Builds.at(-1);
}

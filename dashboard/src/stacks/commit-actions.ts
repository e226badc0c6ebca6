/** Deploys a followed stack's latest commit, or cancels its build, and reports the outcome on whichever page is open. */
import { sendJson } from "../api";
import { navigate, pageUrl } from "../router";
import { askConfirmation } from "../ui/dialog";
import { runWithToast, toast } from "../ui/toast";
import { type Build, type Poll, fetchBuilds, requestPoll, waitForOutcome } from "./builds";
import { LOCAL_AUTHOR, fetchStackDetails, findCurrentSource, shortCommit, stackPath } from "./history";

const FORCE = "sync?force=1";

/** The stacks whose latest build this page waits for, so that each outcome is reported once. */
const awaitedStacks = new Set<string>();

async function reportingErrors(action: () => Promise<void>): Promise<void> {
  try {
    await action();
  } catch (error) {
    toast(error instanceof Error ? error.message : String(error), true);
  }
}

function toastOutcome(stack: string, build: Build): void {
  const commit = `Commit ${shortCommit(build.Source.Commit)}`;
  if (build.Status === "canceled") {
    toast(`Build ${build.Number} of ${stack} was canceled: ${build.Error}.`);
  } else if (build.Status === "failed") {
    toast(`${commit} was not deployed, and ${stack} is unchanged. The log of build ${build.Number} shows why.`, true);
  } else if (build.Outcome === "failed") {
    toast(`${commit} failed as revision ${build.Revision} of ${stack}. Deploys shows why.`, true);
  } else if (build.Outcome === "superseded") {
    toast(`${commit} was replaced by a later deploy of ${stack}.`);
  } else {
    toast(`${commit} is deployed as revision ${build.Revision} of ${stack}.`);
  }
}

async function reportOutcome(stack: string, started: Build): Promise<void> {
  toast(`Deploying commit ${shortCommit(started.Source.Commit)} of ${stack}.`);
  if (awaitedStacks.has(stack)) return;
  awaitedStacks.add(stack);
  try {
    toastOutcome(stack, (await waitForOutcome(stack)) ?? started);
  } finally {
    awaitedStacks.delete(stack);
  }
}

/** Says why a poll has not deployed the latest commit again, or returns "" if that commit is in effect. */
async function explainSkippedCommit(stack: string, build: Build): Promise<string> {
  if (build.Outcome === "failed") return `It failed as revision ${build.Revision}, and nothing has changed since.`;
  const current = findCurrentSource(await fetchStackDetails(stack));
  if (current?.Commit === build.Source.Commit && !current.Uncommitted) return "";
  return "A rollback or another deploy has replaced it. Deploying it again undoes that.";
}

async function followPoll(stack: string, { build, isNew }: Poll, needsBuild = false): Promise<void> {
  if (!build) return toast(`Nothing to deploy: ${stack} has no new commit.`);
  if (isNew) return void reportingErrors(() => reportOutcome(stack, build)); // the button does not wait for the build

  const commit = shortCommit(build.Source.Commit);
  const reason = await explainSkippedCommit(stack, build);
  if (!reason && !needsBuild) return toast(`Nothing to deploy: ${stack} already has the latest commit, ${commit}.`);
  if (reason) {
    const text = `This is still the latest commit. ${reason}`;
    const title = `Deploy commit ${commit} of ${stack} again?`;
    if (!(await askConfirmation({ title, text, action: "Deploy again" }))) return toast("Nothing was deployed.");
  }
  await sync(stack, FORCE);
}

async function sync(stack: string, action: string, needsBuild = false): Promise<void> {
  const waitForPoll = await requestPoll(stack, action);
  navigate(pageUrl("stacks", stack, "deploys"));
  toast("Checking the repository.");
  await followPoll(stack, await waitForPoll(), needsBuild);
}

/** Does what `shoal stack sync` does, and asks before it adds `--force`. */
export const deployFromGit = (stack: string): Promise<void> => reportingErrors(() => sync(stack, "sync"));

/** Like `deployFromGit`, but also builds a commit that is in effect, so that it gets the stored variables. */
export const rebuildFromGit = (stack: string): Promise<void> => reportingErrors(() => sync(stack, "sync", true));

export async function redeploy(stack: string): Promise<void> {
  const text =
    "This builds and deploys the latest commit of the branch, and replaces any rollback or manual deploy. Only the services that change are restarted.";
  if (!(await askConfirmation({ title: `Redeploy ${stack}?`, text, action: "Redeploy" }))) return;
  await reportingErrors(() => sync(stack, FORCE));
}

/** Does what `shoal stack sync --yes` does, unless another commit has arrived while the user read the `reason`. */
export async function deployBlockedCommit(stack: string, commit: string, reason: string): Promise<void> {
  const title = `Deploy commit ${shortCommit(commit)} anyway?`;
  const text = "A check has blocked this commit.";
  if (!(await askConfirmation({ title, text, harms: [reason], action: "Deploy", danger: true }))) return;
  await reportingErrors(async () => {
    const latest = (await fetchBuilds(stack)).Builds.at(-1);
    if (latest?.Source.Commit !== commit) throw new Error("A newer commit has arrived, so nothing was let through.");
    await sync(stack, "sync?yes=1");
  });
}

/** Reports the poll that follows an approval. Unlike a request to deploy, it does not offer to undo a rollback. */
export function reportPollAfterApproval(stack: string, waitForPoll: () => Promise<Poll>): Promise<void> {
  return reportingErrors(async () => {
    const { build, isNew } = await waitForPoll();
    if (build && isNew) await reportOutcome(stack, build);
  });
}

export async function cancelBuild(stack: string, build: number): Promise<void> {
  const text = "The services keep running unchanged. This commit is built again only if you retry it.";
  const title = `Cancel build ${build} of ${stack}?`;
  if (!(await askConfirmation({ title, text, action: "Stop the build", danger: true }))) return;
  const path = `${stackPath(stack)}/builds/${build}/cancel?by=${LOCAL_AUTHOR}`;
  await runWithToast(() => sendJson("POST", path), `Canceled build ${build} of ${stack}.`);
}

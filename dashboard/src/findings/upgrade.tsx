/** Gives a service its newer image, as `shoal service upgrade` does. */
import { postForJsonLines, sendJson } from "../api";
import { canManage } from "../session";
import { ApprovalWarning } from "../stacks/approval-warning";
import { LOCAL_AUTHOR } from "../stacks/history";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { SuggestedFix } from "../ui/suggested-fix";
import { runWithProgress } from "../ui/toast";
import type { Finding, Upgrade } from "./finding";

const DATA_HARM =
  "This service has data, which a newer version may convert. A rollback cannot undo that, so back up the data first.";

const servicePath = ({ ServiceID }: Upgrade): string => `/shoal/v1/cluster/services/${ServiceID}`;

interface BuildEvent {
  Error?: string;
  Digest?: string;
}

/** Builds the deployed commit on its current base images, and returns the image's digest. */
async function rebuild(upgrade: Upgrade): Promise<string> {
  let digest = "";
  const path = `${servicePath(upgrade)}/rebuild`;
  for await (const event of await postForJsonLines<BuildEvent>(path, undefined, new AbortController().signal)) {
    if (event.Error) throw new Error(event.Error);
    digest = event.Digest ?? digest;
  }
  if (!digest) throw new Error("The build stopped without a result, so nothing was changed. Try again.");
  return digest;
}

async function upgradeService(finding: Finding, upgrade: Upgrade): Promise<void> {
  const name = finding.Subject;
  const isBuilt = upgrade.Source === "repository";
  const action = isBuilt ? "builds the deployed commit on its current base image" : "deploys the tag's current image";
  const text = (
    <>
      <p>This {action}, and replaces the service's tasks. Its settings and the other services stay as they are.</p>
      {finding.Stack && <ApprovalWarning stack={finding.Stack} change="the upgrade" />}
    </>
  );
  const harms = upgrade.HasData ? [DATA_HARM] : [];
  if (!(await askConfirmation({ title: `Upgrade ${name}?`, text, harms, action: "Upgrade" }))) return;

  const run = async (): Promise<string> => {
    const body = { Replaces: upgrade.Digest, Digest: isBuilt ? await rebuild(upgrade) : "", By: LOCAL_AUTHOR };
    return (await sendJson<{ Message: string }>("POST", `${servicePath(upgrade)}/upgrade`, body)).Message;
  };
  await runWithProgress(`${isBuilt ? "Building" : "Upgrading"} ${name}.`, run, (message) => `${message}.`);
}

/** Offers the upgrade. A build from the user's own files needs the command. */
export function UpgradeRemedy({ finding, upgrade }: { finding: Finding; upgrade: Upgrade }) {
  return (
    <>
      <SuggestedFix step={finding.Remedy} />
      {upgrade.Source !== "checkout" && canManage(finding.Stack) && (
        <div class="findings-remedy">
          <div class="actions">
            <ActionButton class="small primary" onClick={() => upgradeService(finding, upgrade)}>
              Upgrade
            </ActionButton>
          </div>
        </div>
      )}
    </>
  );
}

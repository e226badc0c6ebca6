import { useState } from "preact/hooks";
import { canManage } from "../session";
import type { Stack } from "../state";
import { ActionButton } from "../ui/action-button";
import { EmptyState } from "../ui/empty-state";
import { BuildLogDialog } from "./build-log";
import { cancelBuild, deployFromGit, redeploy } from "./commit-actions";
import { type Deploy, type StackDetails, deployKey, findCurrentSource } from "./history";
import { RevisionItem } from "./revision-item";
import { RollbackDialog } from "./rollback";

interface ItemProps {
  stack: Stack;
  details: StackDetails;
  deploy: Deploy;
  isServing: boolean;
}

/** Renders what can be done with a followed stack's latest build. */
function BuildActions({ stack, deploy }: { stack: Stack; deploy: Deploy }) {
  const { Status: status, Build: build = 0 } = deploy;
  const isRunning = status === "queued" || status === "building";
  const isReplaced = deploy.Number > 0 && deploy.Number !== stack.revision;
  if (isReplaced) return null;
  return (
    <>
      {(isRunning || deploy.RetryAt) && (
        <ActionButton class="small destructive" onClick={() => cancelBuild(stack.name, build)}>
          Cancel build
        </ActionButton>
      )}
      {(status === "failed" || status === "canceled") && (
        <ActionButton class="small" onClick={() => deployFromGit(stack.name)}>
          Retry
        </ActionButton>
      )}
      {status === "succeeded" && (
        <ActionButton class="small" onClick={() => redeploy(stack.name)}>
          Redeploy
        </ActionButton>
      )}
    </>
  );
}

function DeployItem({ stack, details, deploy, isServing }: ItemProps) {
  const [dialog, setDialog] = useState<"log" | "rollback" | null>(null);
  const close = () => setDialog(null);
  const { Number: revision, Build: build = 0 } = deploy;
  const hasFailed = deploy.Status === "failed";
  const canRollBack = revision > 0 && revision !== stack.revision;
  const isLatestBuild = build > 0 && details.History.every(({ Build = 0 }) => Build <= build);
  return (
    <RevisionItem stack={stack.name} revision={deploy} title={revision ? `Revision ${revision}` : `Build ${build}`}>
      <span class="actions">
        {isServing && <span class="hint">serving</span>}
        {canManage(stack.name) && canRollBack && (
          <button class={hasFailed ? "small quiet" : "small"} onClick={() => setDialog("rollback")}>
            {hasFailed ? "Retry" : "Roll back"}
          </button>
        )}
        {canManage(stack.name) && details.Follow && isLatestBuild && <BuildActions stack={stack} deploy={deploy} />}
        {canManage(stack.name) && build > 0 && (
          <button class="small" aria-label={`Log of build ${build}`} onClick={() => setDialog("log")}>
            Log
          </button>
        )}
      </span>
      {dialog === "log" && <BuildLogDialog stack={stack.name} build={build} onClose={close} />}
      {dialog === "rollback" && (
        <RollbackDialog name={stack.name} currentSource={findCurrentSource(details)} target={deploy} onClose={close} />
      )}
    </RevisionItem>
  );
}

export function Deploys({ stack, details }: { stack: Stack; details: StackDetails }) {
  const deploys = details.History.toReversed();
  if (!deploys.length && details.Follow) return <EmptyState title="No deploys yet" />;
  if (!deploys.length) return <EmptyState title="No revisions">docker stack deploy does not record them.</EmptyState>;

  const serving = details.Serving.map(({ Revision }) => deploys.find((each) => each.Number === Revision));
  return (
    <ul aria-label="Deploys">
      {deploys.map((deploy) => (
        <DeployItem
          key={deployKey(deploy)}
          stack={stack}
          details={details}
          deploy={deploy}
          isServing={serving.includes(deploy)}
        />
      ))}
    </ul>
  );
}

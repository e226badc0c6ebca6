import { useState } from "preact/hooks";
import { canManage } from "../session";
import type { Stack } from "../state";
import { EmptyState } from "../ui/empty-state";
import { BuildLogDialog } from "./build-log";
import { type Deploy, type StackDetails, deployKey, listDeploys } from "./history";
import { RevisionItem } from "./revision-item";
import { RollbackDialog } from "./rollback";

interface ItemProps {
  stack: Stack;
  deploy: Deploy;
  isServing: boolean;
}

function DeployItem({ stack, deploy, isServing }: ItemProps) {
  const [dialog, setDialog] = useState<"log" | "rollback" | null>(null);
  const close = () => setDialog(null);
  const { Number: revision, Build: build = 0 } = deploy;
  const hasFailed = deploy.Status === "failed";
  const canRollBack = revision > 0 && revision !== stack.revision;
  return (
    <RevisionItem revision={deploy} title={revision ? `Revision ${revision}` : `Build ${build}`}>
      <span class="actions">
        {isServing && <span class="hint">serving</span>}
        {canManage(stack.name) && canRollBack && (
          <button class={hasFailed ? "small quiet" : "small"} onClick={() => setDialog("rollback")}>
            {hasFailed ? "Retry" : "Roll back"}
          </button>
        )}
        {canManage(stack.name) && build > 0 && (
          <button class="small" aria-label={`Log of build ${build}`} onClick={() => setDialog("log")}>
            Log
          </button>
        )}
      </span>
      {dialog === "log" && <BuildLogDialog stack={stack.name} build={build} onClose={close} />}
      {dialog === "rollback" && <RollbackDialog name={stack.name} target={deploy} onClose={close} />}
    </RevisionItem>
  );
}

export function Deploys({ stack, details }: { stack: Stack; details: StackDetails }) {
  const deploys = listDeploys(details).toReversed();
  if (!deploys.length && details.Follow) return <EmptyState title="No deploys yet" />;
  if (!deploys.length) return <EmptyState title="No revisions">docker stack deploy does not record them.</EmptyState>;

  const serving = (details.Serving ?? []).map(({ Revision }) => deploys.find((each) => each.Number === Revision));
  return (
    <ul aria-label="Deploys">
      {deploys.map((deploy) => (
        <DeployItem key={deployKey(deploy)} stack={stack} deploy={deploy} isServing={serving.includes(deploy)} />
      ))}
    </ul>
  );
}

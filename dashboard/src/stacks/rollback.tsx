import { planRollback } from "../deploy/pending-plan";
import { summarizeError } from "../ui/errors";
import { Notice } from "../ui/notice";
import { PropertyList } from "../ui/property-list";
import { Commit } from "./commit";
import { type Deploy, type RevisionSource } from "./history";
import { PlanDialog } from "./plan-dialog";

interface Props {
  name: string;
  currentSource: RevisionSource | null;
  target: Deploy;
  onClose: () => void;
}

/** Plans and performs a rollback to an earlier revision. For one that has failed, that is a retry. */
export function RollbackDialog({ name, currentSource, target, onClose }: Props) {
  const isRetry = target.Status === "failed";
  const revision = `revision ${target.Number}`;
  return (
    <PlanDialog
      title={isRetry ? `Retry ${revision} of ${name}` : `Roll back ${name} to ${revision}`}
      action={isRetry ? "Retry" : "Roll back"}
      successMessage={isRetry ? `Retrying ${revision} of ${name}.` : `Rolling back ${name} to ${revision}.`}
      planner={() => planRollback(name, target.Number)}
      onClose={onClose}
    >
      {(currentSource || target.Source) && (
        <PropertyList
          items={[
            ["From commit", currentSource ? <Commit source={currentSource} /> : "none"],
            ["To commit", target.Source ? <Commit source={target.Source} /> : "none"],
          ]}
        />
      )}
      {isRetry && (
        <Notice tone="warn">This revision failed when it was deployed. {summarizeError(target.Message ?? "")}</Notice>
      )}
    </PlanDialog>
  );
}

import { sendJson } from "../api";
import { summarizeError } from "../ui/errors";
import { Notice } from "../ui/notice";
import { PropertyList } from "../ui/property-list";
import { Commit } from "./commit";
import { type Deploy, type RevisionSource, LOCAL_AUTHOR, stackPath } from "./history";
import { PlanDialog } from "./plan-dialog";

interface Props {
  name: string;
  currentSource: RevisionSource | null;
  target: Deploy;
  onClose: () => void;
}

/** Plans and performs a rollback to an earlier revision. */
export function RollbackDialog({ name, currentSource, target, onClose }: Props) {
  return (
    <PlanDialog
      title={`Roll back ${name} to revision ${target.Number}`}
      action="Roll back"
      successMessage={`Rolling back ${name} to revision ${target.Number}.`}
      send={(isDryRun) =>
        sendJson("POST", `${stackPath(name)}/rollback?to=${target.Number}&by=${LOCAL_AUTHOR}&dry-run=${isDryRun}`)
      }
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
      {target.Status === "failed" && (
        <Notice tone="warn">This revision failed when it was deployed. {summarizeError(target.Message ?? "")}</Notice>
      )}
    </PlanDialog>
  );
}

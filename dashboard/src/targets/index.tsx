import { useState } from "preact/hooks";
import { canCall } from "../session";
import { useFetch } from "../ui/data-hooks";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import { PageHeader } from "../ui/page-header";
import { AddTargetDialog } from "./add-dialog";
import { ClusterBackups } from "./cluster-backups";
import { EditTargetDialog, removeTarget } from "./edit-dialog";
import { KeyDialog } from "./key-dialog";
import { type AddedTarget, TARGETS_PATH } from "./requests";
import { type ListedTarget, TargetTable } from "./table";
import "./targets.css";
import { targetsWithUnsavedKey } from "./unsaved-keys";
import { VerifyDialog } from "./verify-dialog";

/** A repository that was only used by its address is listed under that address, with its password masked. */
const isNamed = ({ Name, Repository }: ListedTarget): boolean => Name !== Repository;

/** A cluster cannot schedule backups to the targets that a node added while it was standalone. */
function listSchedulableTargets(targets: ListedTarget[]): string[] {
  const shared = targets.filter(({ Cluster }) => Cluster);
  const usable = shared.length ? shared : targets.filter(isNamed);
  return usable.map(({ Name }) => Name);
}

/** Lists the backup targets and the cluster's backup schedule. Admins only. */
export default function Targets() {
  const [targets, error, reload] = useFetch<ListedTarget[]>(TARGETS_PATH);
  const [isAdding, setAdding] = useState(false);
  const [added, setAdded] = useState<AddedTarget>();
  const [revealing, setRevealing] = useState("");
  const [verifying, setVerifying] = useState("");
  const [editing, setEditing] = useState<ListedTarget>();
  const canAdd = canCall(`POST ${TARGETS_PATH}`);
  const names = (targets ?? []).map(({ Name }) => Name);
  const unsaved = targetsWithUnsavedKey.value;
  const keyTarget = revealing || names.find((name) => unsaved.includes(name));

  const finishAdding = async (result: AddedTarget): Promise<void> => {
    setAdded(result);
    await reload();
    setAdding(false);
  };
  const finishEditing = async (warnings: string[]): Promise<void> => {
    setAdded({ warnings, note: "" });
    await reload();
  };
  return (
    <>
      <PageHeader title="Backup targets">
        {canAdd && (
          <button class="primary" onClick={() => setAdding(true)}>
            Add target
          </button>
        )}
      </PageHeader>
      {isAdding && <AddTargetDialog onAdded={finishAdding} onClose={() => setAdding(false)} />}
      {!isAdding && keyTarget && <KeyDialog key={keyTarget} name={keyTarget} onClose={() => setRevealing("")} />}
      {verifying && <VerifyDialog name={verifying} onClose={() => setVerifying("")} />}
      {editing && <EditTargetDialog target={editing} onSaved={finishEditing} onClose={() => setEditing(undefined)} />}
      {added?.warnings.map((warning) => (
        <Notice key={warning} tone="warn">
          {warning}
        </Notice>
      ))}
      {added?.note && <Notice tone="off">{added.note}</Notice>}
      {error && <EmptyState title="Failed to load backup targets">{error}</EmptyState>}
      {!error && !targets && <Loading />}
      {targets && (
        <TargetTable
          targets={targets}
          onShowKey={setRevealing}
          onVerify={setVerifying}
          onEdit={setEditing}
          onRemove={(target) => removeTarget(target).then(reload)}
        />
      )}
      {targets && <ClusterBackups targets={listSchedulableTargets(targets)} />}
    </>
  );
}

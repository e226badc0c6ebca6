import type { Target } from "../backups/requests";
import { ActionButton } from "../ui/action-button";
import { EmptyState } from "../ui/empty-state";
import { Table } from "../ui/table";
import { isNarrow } from "../ui/viewport";

export interface ListedTarget extends Target {
  Env: string[]; // names only
  Cluster: boolean;
}

interface Props {
  targets: ListedTarget[];
  onShowKey: (name: string) => void;
  onVerify: (name: string) => void;
  onEdit: (target: ListedTarget) => void;
  onRemove: (target: ListedTarget) => Promise<void>;
}

/** A node can have its own target with the name of the cluster's. Removal would then delete a key that Key does not show. */
const isAmbiguous = (target: ListedTarget, targets: ListedTarget[]): boolean =>
  targets.some((other) => other !== target && other.Name === target.Name);

export function TargetTable({ targets, onShowKey, onVerify, onEdit, onRemove }: Props) {
  if (!targets.length)
    return (
      <EmptyState title="No backup targets yet">
        A target is an encrypted repository for backups, such as an S3 bucket.
      </EmptyState>
    );
  return (
    <Table
      label="Backup targets"
      rows={targets}
      rowKey={({ Name, Cluster }) => `${Name} ${Cluster}`}
      columns={[
        {
          title: "Name",
          ...(isNarrow.value ? {} : { width: "20%" }),
          sortKey: ({ Name }) => Name,
          cell: ({ Name }) => Name,
          reason: ({ Name, Repository }) => (isNarrow.value && Name !== Repository ? Repository : ""),
        },
        { title: "Repository", minViewport: "half", cell: ({ Repository }) => Repository },
        {
          title: "Scope",
          width: "120px",
          minViewport: "half",
          cell: ({ Cluster }) => (Cluster ? "the cluster" : "this node"),
        },
        { title: "Variables", minViewport: "wide", cell: ({ Env }) => Env.join(", ") },
        {
          title: "Actions",
          width: isNarrow.value ? "172px" : "290px",
          cell: (target) => (
            <div class="targets-actions">
              <button class="small" aria-label={`Verify ${target.Name}`} onClick={() => onVerify(target.Name)}>
                Verify
              </button>
              <button class="small" aria-label={`Key of ${target.Name}`} onClick={() => onShowKey(target.Name)}>
                Key
              </button>
              <button class="small" aria-label={`Edit ${target.Name}`} onClick={() => onEdit(target)}>
                Edit
              </button>
              {!isAmbiguous(target, targets) && (
                <ActionButton
                  class="small destructive"
                  aria-label={`Remove ${target.Name}`}
                  onClick={() => onRemove(target)}
                >
                  Remove
                </ActionButton>
              )}
            </div>
          ),
        },
      ]}
    />
  );
}

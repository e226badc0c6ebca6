import type { Target } from "../backups/requests";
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
}

export function TargetTable({ targets, onShowKey, onVerify }: Props) {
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
          width: "26%",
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
          width: "160px",
          cell: ({ Name }) => (
            <div class="actions">
              <button class="small" aria-label={`Verify ${Name}`} onClick={() => onVerify(Name)}>
                Verify
              </button>
              <button class="small" aria-label={`Key of ${Name}`} onClick={() => onShowKey(Name)}>
                Key
              </button>
            </div>
          ),
        },
      ]}
    />
  );
}

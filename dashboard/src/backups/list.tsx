import { useEffect, useState } from "preact/hooks";
import { nodes } from "../live";
import { pageUrl } from "../router";
import { useFetch } from "../ui/data-hooks";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import { matchesSearch, searchText } from "../ui/search-field";
import { type Column, Table } from "../ui/table";
import { AbsoluteTime, RelativeTime } from "../ui/time";
import { isNarrow } from "../ui/viewport";
import { type Volume, toUnixSeconds } from "../volumes/cluster";
import "./backups.css";
import { FilesDialog } from "./files";
import { describeMissedPaths } from "./missed-paths";
import { BACKUPS_PATH, type Snapshot, type Target, fetchSnapshots } from "./requests";
import { RestoreDialog } from "./restore";

interface Props {
  /** The existing volumes that a restore could replace. */
  volumes: readonly Volume[];
  /** If set, only the backups of this volume are listed. */
  only?: Volume;
  /** If set, selects the volumes whose backups are listed, by name. */
  includes?: (volume: string) => boolean;
  onRestored: () => unknown;
}

const VOLUME_COLUMN: Column<Snapshot> = {
  title: "Volume",
  sortKey: ({ Volume }) => Volume,
  cell: ({ Volume }) => Volume,
};

const SNAPSHOT_COLUMNS: Column<Snapshot>[] = [
  {
    title: "Taken",
    sortKey: ({ Time }) => toUnixSeconds(Time),
    cell: ({ Time }) => (
      <span class="backups-time">
        <AbsoluteTime time={toUnixSeconds(Time)} />
      </span>
    ),
  },
  { title: "Age", width: "120px", minViewport: "half", cell: ({ Time }) => <RelativeTime at={toUnixSeconds(Time)} /> },
  { title: "Node", minViewport: "wide", cell: ({ Node }) => nodes.value.get(Node)?.name ?? Node.slice(0, 12) },
  {
    title: "Snapshot",
    width: "100px",
    minViewport: "wide",
    cell: ({ ID }) => <span class="mono">{ID.slice(0, 8)}</span>,
  },
];

/** Returns the node that can read a backup's files, or "" to leave the choice to the server, as for a restore. */
function chooseReadingNode(snapshot: Snapshot, volume: Volume | undefined): string {
  if (volume?.Home && volume.HomeState === "ready") return "";
  const ready = [...nodes.value.values()].filter(({ state }) => state === "ready");
  return (ready.find(({ id }) => id === snapshot.Node) ?? ready[0])?.id ?? "";
}

function SnapshotTable({ target, volumes, only, includes = () => true, onRestored }: Props & { target: Target }) {
  const [snapshots, setSnapshots] = useState<Snapshot[] | null>(null);
  const [error, setError] = useState("");
  const [selected, setSelected] = useState<Snapshot | null>(null);
  const [browsed, setBrowsed] = useState<Snapshot | null>(null);
  useEffect(() => {
    let isCurrent = true;
    setError("");
    fetchSnapshots(target.Name, only?.Name ?? "").then(
      (fetched) => isCurrent && setSnapshots(fetched),
      (error: Error) => isCurrent && setError(error.message),
    );
    return () => void (isCurrent = false);
  }, [target.Name, only?.Name, only?.BackedUp]);

  if (error) return <EmptyState title={`Cannot list the backups in ${target.Name}`}>{error}</EmptyState>;
  if (!snapshots) return <Loading />;
  const included = snapshots.filter(({ Volume }) => includes(Volume));
  if (!included.length) return <EmptyState title={`No backups in ${target.Name}`} />;

  const actionsColumn: Column<Snapshot> = {
    title: "",
    width: isNarrow.value ? "104px" : "168px",
    numeric: true,
    cell: (snapshot) => (
      <span class="backups-actions">
        <button class="small" aria-label={`Files in ${snapshot.ID.slice(0, 8)}`} onClick={() => setBrowsed(snapshot)}>
          Files
        </button>
        <button class="small" aria-label={`Restore ${snapshot.ID.slice(0, 8)}`} onClick={() => setSelected(snapshot)}>
          Restore
        </button>
      </span>
    ),
  };
  return (
    <>
      {describeMissedPaths(included).map((warning) => (
        <Notice key={warning} tone="warn">
          {warning}
        </Notice>
      ))}
      <Table
        rowHeight={isNarrow.value ? 68 : 40}
        label="Backups"
        rows={included.filter(({ Volume, ID }) => matchesSearch(searchText(), Volume, ID.slice(0, 8)))}
        rowKey={({ ID }) => ID}
        columns={[...(only ? [] : [VOLUME_COLUMN]), ...SNAPSHOT_COLUMNS, actionsColumn]}
      />
      {browsed && (
        <FilesDialog
          snapshot={browsed}
          target={target.Name}
          node={chooseReadingNode(
            browsed,
            volumes.find(({ Name }) => Name === browsed.Volume),
          )}
          onClose={() => setBrowsed(null)}
        />
      )}
      {selected && (
        <RestoreDialog
          snapshot={selected}
          target={target.Name}
          volume={volumes.find(({ Name }) => Name === selected.Volume)}
          onClose={() => setSelected(null)}
          onRestored={onRestored}
        />
      )}
    </>
  );
}

/** Lists the backups in one target at a time, starting with the target of a volume's schedule. Admins only. */
export function BackupList(props: Props) {
  const [targets, error] = useFetch<Target[]>(`${BACKUPS_PATH}/targets`);
  const [selected, setSelected] = useState(props.volumes.find(({ Target }) => Target)?.Target);
  if (error) return <EmptyState title="Failed to load backup targets">{error}</EmptyState>;
  if (!targets) return <Loading />;

  const target = targets.find(({ Name }) => Name === selected) ?? targets[0];
  if (!target)
    return (
      <EmptyState title="No backup targets yet">
        <a href={pageUrl("targets")}>Add a target</a>, or run <code>shoal volume target add NAME REPOSITORY</code>.
      </EmptyState>
    );
  return (
    <section>
      <div class="section-header">
        {(props.only || props.includes) && <h2>Backups</h2>}
        <label class="inline">
          Target
          <select value={target.Name} onChange={(event) => setSelected(event.currentTarget.value)}>
            {targets.map(({ Name }) => (
              <option key={Name}>{Name}</option>
            ))}
          </select>
        </label>
      </div>
      <SnapshotTable key={target.Name} target={target} {...props} />
    </section>
  );
}

import { useState } from "preact/hooks";
import { nodes } from "../live";
import { Notice } from "../ui/notice";
import { matchesSearch, searchText } from "../ui/search-field";
import { type Column, Table } from "../ui/table";
import { AbsoluteTime, RelativeTime } from "../ui/time";
import { formatBytes } from "../ui/units";
import { isNarrow } from "../ui/viewport";
import { type Volume, toUnixSeconds } from "../volumes/cluster";
import { FilesDialog } from "./files";
import { describeMissedPaths } from "./missed-paths";
import type { Snapshot } from "./requests";
import { RestoreDialog } from "./restore";

interface Props {
  snapshots: readonly Snapshot[];
  volumes: readonly Volume[];
  showsVolume: boolean;
  onRestored: () => unknown;
}

const VOLUME_COLUMN: Column<Snapshot> = {
  title: "Volume",
  sortKey: ({ Volume }) => Volume,
  cell: ({ Volume }) => Volume,
};

const formatSize = ({ Size }: Snapshot): string => (typeof Size === "number" ? formatBytes(Size) : "–");

function chooseTimeWidth(showsVolume: boolean): string {
  if (!isNarrow.value) return "200px";
  return showsVolume ? "38%" : "66%";
}

const listSnapshotColumns = (timeWidth: string): Column<Snapshot>[] => [
  {
    title: "Taken",
    width: timeWidth,
    sortKey: ({ Time }) => toUnixSeconds(Time),
    cell: (snapshot) => (
      <span class="backups-time">
        <AbsoluteTime time={toUnixSeconds(snapshot.Time)} />
        {isNarrow.value && <span class="hint backups-summary">{`${formatSize(snapshot)} in ${snapshot.Target}`}</span>}
      </span>
    ),
  },
  { title: "Age", width: "104px", minViewport: "wide", cell: ({ Time }) => <RelativeTime at={toUnixSeconds(Time)} /> },
  {
    title: "Size",
    width: "88px",
    numeric: true,
    minViewport: "half",
    sortKey: ({ Size }) => Size ?? -1,
    cell: formatSize,
  },
  { title: "Target", minViewport: "half", sortKey: ({ Target }) => Target, cell: ({ Target }) => Target },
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
  if (snapshot.StoredOn?.[0]) return snapshot.StoredOn[0];
  if (volume?.Home && volume.HomeState === "ready") return "";
  const ready = [...nodes.value.values()].filter(({ state }) => state === "ready");
  return (ready.find(({ id }) => id === snapshot.Node) ?? ready[0])?.id ?? "";
}

export function SnapshotTable({ snapshots, volumes, showsVolume, onRestored }: Props) {
  const [selected, setSelected] = useState<Snapshot | null>(null);
  const [browsed, setBrowsed] = useState<Snapshot | null>(null);
  const findVolume = ({ Volume }: Snapshot) => volumes.find(({ Name }) => Name === Volume);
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
      {describeMissedPaths(snapshots).map((warning) => (
        <Notice key={warning} tone="warn">
          {warning}
        </Notice>
      ))}
      <Table
        rowHeight={isNarrow.value ? 72 : 40}
        label="Backups"
        rows={snapshots.filter(({ Volume, ID }) => matchesSearch(searchText(), Volume, ID.slice(0, 8)))}
        rowKey={({ ID, Target }) => `${ID} ${Target}`}
        columns={[
          ...(showsVolume ? [VOLUME_COLUMN] : []),
          ...listSnapshotColumns(chooseTimeWidth(showsVolume)),
          actionsColumn,
        ]}
      />
      {browsed && (
        <FilesDialog
          snapshot={browsed}
          target={browsed.Target}
          node={chooseReadingNode(browsed, findVolume(browsed))}
          onClose={() => setBrowsed(null)}
        />
      )}
      {selected && (
        <RestoreDialog
          snapshot={selected}
          volume={findVolume(selected)}
          onClose={() => setSelected(null)}
          onRestored={onRestored}
        />
      )}
    </>
  );
}

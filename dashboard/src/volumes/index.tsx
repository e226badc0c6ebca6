import { useState } from "preact/hooks";
import { BackupList } from "../backups/list";
import { findingsOf } from "../findings/store";
import { type PageProps, pageUrl } from "../router";
import { canCall, session } from "../session";
import { type Reference, referencesPath } from "../resources/consumers";
import { EmptyState } from "../ui/empty-state";
import { SearchField, matchesSearch, searchText } from "../ui/search-field";
import { Loading } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { useFetch } from "../ui/data-hooks";
import { shortenHexIds } from "../ui/names";
import { TONE_RANK, compareNames } from "../ui/order";
import { Table } from "../ui/table";
import { RelativeTime } from "../ui/time";
import { formatCount } from "../ui/units";
import { type Consumer, ConsumerList } from "../ui/consumer-list";
import { type Volume, volumeHealth, newestSnapshotTime, toUnixSeconds, countReplicas } from "./cluster";
import { type NodeFailure, UnreachableNodes } from "../ui/unreachable-nodes";
import { listVolumeConsumers } from "./consumers";
import { VolumeDetail } from "./detail";
import { CreateVolumeDialog } from "./dialogs";
import { VolumeSize } from "./size";
import { VOLUMES_PATH, useVolumes } from "./use-volumes";
import { isNarrow } from "../ui/viewport";
import { WrappableName } from "../ui/wrappable-name";

export const MISSING_VOLUME_FACTS = "Volumes there may be missing, and their use and sizes are not known.";

/** Lists the volumes of all nodes. */
export default function Volumes({ segments: [name] }: PageProps) {
  const { volumes, unreachable, error, reload } = useVolumes();
  const consumersOf = useConsumers(unreachable);
  const [creating, setCreating] = useState(false);
  if (name !== undefined && volumes) {
    const selected = volumes.find((volume) => volume.Name === name);
    if (!selected) return <MissingVolume key={name} name={name} unreachable={unreachable} reload={reload} />;
    return (
      <VolumeDetail
        key={name}
        volume={selected}
        volumes={volumes}
        unreachable={unreachable}
        consumers={consumersOf(selected)}
        reload={reload}
      />
    );
  }
  return (
    <>
      <PageHeader title="Volumes" note={volumes && <span class="hint">{formatCount(volumes.length, "volume")}</span>}>
        <SearchField label="Search volumes" />
        {canCall(`POST ${VOLUMES_PATH}/create`) && (
          <button class="primary" onClick={() => setCreating(true)}>
            Create
          </button>
        )}
      </PageHeader>
      <UnreachableNodes nodes={unreachable} consequence={MISSING_VOLUME_FACTS} />
      {error ? (
        <EmptyState title="Failed to load volumes">{error}</EmptyState>
      ) : volumes && !volumes.length ? (
        <EmptyState title="No volumes yet">A volume is created when a task first mounts it.</EmptyState>
      ) : volumes ? (
        <VolumeTable volumes={volumes} consumersOf={consumersOf} />
      ) : (
        <Loading />
      )}
      {creating && (
        <CreateVolumeDialog
          node={session.value?.server ?? "this node"}
          onClose={() => {
            setCreating(false);
            void reload();
          }}
        />
      )}
    </>
  );
}

/** Shows the backups of a volume that does not exist, from which it can be restored. */
function MissingVolume(props: { name: string; unreachable: readonly NodeFailure[]; reload: () => Promise<void> }) {
  return (
    <>
      <PageHeader title={props.name} breadcrumbs={[{ title: "Volumes", href: pageUrl("volumes") }]} />
      <UnreachableNodes nodes={props.unreachable} consequence={MISSING_VOLUME_FACTS} />
      <EmptyState title="Volume not found" />
      {canCall("POST /shoal/v1/volumes/snapshots") && (
        <BackupList volumes={[]} only={props.name} onRestored={props.reload} />
      )}
    </>
  );
}

/** Returns a function that lists the services, stacks and containers that need a volume, or null if that is unknown. */
export function useConsumers(unreachable: readonly NodeFailure[]): (volume: Volume) => Consumer[] | null {
  const [references] = useFetch<Reference[]>(referencesPath("volume"));
  return (volume) => references && listVolumeConsumers(volume, references, unreachable);
}

const nodeNames = ({ Home, Nodes }: Volume): string => Home || Nodes.map(({ Name }) => Name).join(", ");

function ReplicaSummary({ volume }: { volume: Volume }) {
  const at = newestSnapshotTime(volume);
  const readyReplicas = countReplicas(volume.Copies ?? []);
  return volume.Wanted || readyReplicas ? (
    <>
      {readyReplicas}{" "}
      {at !== undefined && (
        <>
          · <RelativeTime at={at} />
        </>
      )}
    </>
  ) : null;
}

export function VolumeTable({
  volumes,
  consumersOf,
}: {
  volumes: readonly Volume[];
  consumersOf: (volume: Volume) => Consumer[] | null;
}) {
  const rows = volumes
    .map((volume) => ({
      ...volume,
      state: volumeHealth(volume, findingsOf("volume", volume.Name)),
      users: consumersOf(volume),
    }))
    .filter((volume) =>
      matchesSearch(
        searchText(),
        volume.Name,
        nodeNames(volume),
        volume.state.label,
        ...(volume.users ?? []).map(({ name }) => name),
      ),
    )
    .sort((a, b) => TONE_RANK[a.state.tone] - TONE_RANK[b.state.tone] || compareNames(a.Name, b.Name));
  return (
    <Table
      label="Volumes"
      rows={rows}
      rowKey={({ Name }) => Name}
      columns={[
        {
          title: "Volume",
          width: isNarrow.value ? "36%" : "22%",
          sortKey: ({ Name }) => Name,
          cell: ({ Name }) => (
            <a href={pageUrl("volumes", Name)} title={Name}>
              <WrappableName name={shortenHexIds(Name)} />
            </a>
          ),
        },
        { title: "State", status: ({ state }) => state },
        {
          title: "Size",
          width: "76px",
          numeric: true,
          sortKey: ({ Size = 0 }) => Size,
          cell: (volume) => <VolumeSize volume={volume} />,
        },
        {
          title: "Node",
          width: "12%",
          minViewport: "half",
          sortKey: nodeNames,
          cell: (volume) => <span title={nodeNames(volume)}>{nodeNames(volume)}</span>,
        },
        {
          title: "Replicas",
          width: "128px",
          minViewport: "half",
          sortKey: (volume) => newestSnapshotTime(volume) ?? 0,
          cell: (volume) => <ReplicaSummary volume={volume} />,
        },
        {
          title: "Backup",
          width: "108px",
          minViewport: "wide",
          sortKey: ({ BackedUp }) => (BackedUp ? toUnixSeconds(BackedUp) : 0),
          cell: ({ BackedUp }) => BackedUp && <RelativeTime at={toUnixSeconds(BackedUp)} />,
        },
        {
          title: "Used by",
          width: "16%",
          minViewport: "wide",
          cell: (volume) => <ConsumerList consumers={volume.users} />,
        },
      ]}
    />
  );
}

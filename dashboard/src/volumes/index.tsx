import { useMemo, useState } from "preact/hooks";
import { findingsOf } from "../findings/store";
import { type PageProps, pageUrl } from "../router";
import { canCall, session } from "../session";
import { type ContainerReferences, type Reference, findConsumers, referencesPath } from "../resources/consumers";
import { EmptyState } from "../ui/empty-state";
import { SearchField, matchesSearch, searchText } from "../ui/search-field";
import { Loading } from "../ui/loading";
import { PageHeader } from "../ui/page-header";
import { useEvents, useFetch } from "../ui/data-hooks";
import { shortenHexIds } from "../ui/names";
import { TONE_RANK, compareNames } from "../ui/order";
import { Table } from "../ui/table";
import { RelativeTime } from "../ui/time";
import { formatBytes, formatCount } from "../ui/units";
import { type Consumer, ConsumerList } from "../ui/consumer-list";
import { type Volume, volumeHealth, newestSnapshotTime, toUnixSeconds } from "./cluster";
import { VolumeDetail } from "./detail";
import { CreateVolumeDialog } from "./dialogs";
import { useMeasuredVolumes, useVolumes } from "./use-volumes";
import { isNarrow } from "../ui/viewport";
import { WrappableName } from "../ui/wrappable-name";

/** Lists the volumes of all nodes. */
export default function Volumes({ segments: [name] }: PageProps) {
  const { volumes: reported, error, reload } = useVolumes();
  const volumes = useMeasuredVolumes(reported);
  const consumersOf = useConsumers();
  const [creating, setCreating] = useState(false);
  const selected = name !== undefined && volumes?.find((volume) => volume.Name === name);
  if (selected) return <VolumeDetail key={name} volume={selected} consumers={consumersOf(selected)} reload={reload} />;
  return (
    <>
      <PageHeader title="Volumes" note={volumes && <span class="hint">{formatCount(volumes.length, "volume")}</span>}>
        <SearchField label="Search volumes" />
        {canCall("POST /volumes/create") && (
          <button class="primary" onClick={() => setCreating(true)}>
            Create
          </button>
        )}
      </PageHeader>
      {name !== undefined && volumes && <EmptyState title="Volume not found" />}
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

/** Returns a function that lists the cluster's services and stacks, and this node's containers, that need a volume. */
export function useConsumers(): (volume: Volume) => Consumer[] | null {
  const [references, , reloadReferences] = useFetch<Reference[]>(referencesPath("volume"));
  const [containers, , reloadContainers] = useFetch<ContainerReferences[]>("/containers/json?all=1");
  useEvents(["service", "volume", "container"], () => Promise.all([reloadReferences(), reloadContainers()]));
  const consumers = useMemo(
    () => findConsumers("volumes", references ?? [], containers ?? []),
    [references, containers],
  );
  return ({ Name }) => references && (consumers.get(Name) ?? []);
}

const nodeNames = ({ Home, Nodes }: Volume): string => Home || Nodes.map(({ Name }) => Name).join(", ");

function ReplicaSummary({ volume }: { volume: Volume }) {
  const at = newestSnapshotTime(volume);
  const readyReplicas = (volume.Copies ?? []).filter(({ Taken }) => Taken).length;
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
          width: isNarrow.value ? "44%" : "22%",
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
          width: "74px",
          numeric: true,
          sortKey: ({ Size = 0 }) => Size,
          cell: ({ Size }) => (Size ? formatBytes(Size) : "–"),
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

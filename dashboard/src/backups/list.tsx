import { useEffect, useState } from "preact/hooks";
import { nodes } from "../live";
import { pageUrl } from "../router";
import { useFetch, useLoader } from "../ui/data-hooks";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import { UnreachableNodes } from "../ui/unreachable-nodes";
import { type Volume, toUnixSeconds } from "../volumes/cluster";
import "./backups.css";
import { BACKUPS_PATH, type Snapshot, type Target, fetchSnapshots } from "./requests";
import { SnapshotTable } from "./table";

interface Props {
  /** The existing volumes that a restore could replace. */
  volumes: readonly Volume[];
  /** If set, only the backups of the volume with this name are listed. It need not exist. */
  only?: string;
  /** If set, selects the volumes whose backups are listed, by name. */
  includes?: (volume: string) => boolean;
  onRestored: () => unknown;
}

interface TargetResult {
  snapshots: Snapshot[];
  isComplete: boolean;
}

interface ListingProps {
  target: string;
  volume: string;
  /** The target is listed again when this changes. A listing is too expensive to follow every change. */
  version: string;
  onResult: (result: TargetResult) => void;
}

/** Loads the backups of one target, so that a slow one delays no other. It renders only what is missing. */
function TargetListing({ target, volume, version, onResult }: ListingProps) {
  const key = JSON.stringify([target, volume, version]);
  const [listing, error] = useLoader(key, () => fetchSnapshots(target, volume), {
    isSnapshot: true,
    isFailureFinal: true,
  });
  useEffect(() => {
    if (error) onResult({ snapshots: [], isComplete: false });
    else if (listing) onResult({ snapshots: listing.Snapshots, isComplete: !listing.Unreachable.length });
  }, [listing, error]);

  if (error) return <Notice tone="bad">{`Cannot list the backups in ${target}: ${error}`}</Notice>;
  if (!listing) return <p class="hint">Listing the backups in {target}…</p>;
  return <UnreachableNodes nodes={listing.Unreachable} consequence={`Its backups in ${target} are not listed.`} />;
}

/** Lists the backups in all targets, or in the selected one. Admins only. */
export function BackupList({ volumes, only = "", includes, onRestored }: Props) {
  const [targets, error] = useFetch<Target[]>(`${BACKUPS_PATH}/targets`);
  const [selected, setSelected] = useState("");
  const [results, setResults] = useState<ReadonlyMap<string, TargetResult>>(new Map());
  if (error) return <EmptyState title="Failed to load backup targets">{error}</EmptyState>;
  if (!targets) return <Loading />;
  if (!targets.length)
    return (
      <EmptyState title="No backup targets yet">
        <a href={pageUrl("targets")}>Add a target</a>, or run <code>shoal volume target add NAME REPOSITORY</code>.
      </EmptyState>
    );

  const names = [...new Set(targets.map(({ Name }) => Name))];
  const shown = names.includes(selected) ? [selected] : names;
  const readyNodes = [...nodes.value.values()].filter(({ state }) => state === "ready").map(({ id }) => id);
  const lastBackup = Math.max(0, ...volumes.map(({ BackedUp }) => (BackedUp ? toUnixSeconds(BackedUp) : 0)));
  const snapshots = shown
    .flatMap((name) => results.get(name)?.snapshots ?? [])
    .filter(({ Volume }) => includes?.(Volume) ?? true)
    .sort((a, b) => toUnixSeconds(b.Time) - toUnixSeconds(a.Time));
  const isComplete = shown.every((name) => results.get(name)?.isComplete);
  return (
    <section>
      <div class="section-header">
        {(only || includes) && <h2>Backups</h2>}
        <label class="inline">
          Target
          <select value={selected} onChange={(event) => setSelected(event.currentTarget.value)}>
            <option value="">All targets</option>
            {names.map((name) => (
              <option key={name}>{name}</option>
            ))}
          </select>
        </label>
      </div>
      {shown.map((name) => (
        <TargetListing
          key={name}
          target={name}
          volume={only}
          version={`${lastBackup} ${readyNodes.sort().join()}`}
          onResult={(result) => setResults((previous) => new Map(previous).set(name, result))}
        />
      ))}
      {snapshots.length > 0 && (
        <SnapshotTable snapshots={snapshots} volumes={volumes} showsVolume={!only} onRestored={onRestored} />
      )}
      {!snapshots.length && isComplete && <EmptyState title={`No backups in ${shown.join(" or ")}`} />}
    </section>
  );
}

import { useEffect, useState } from "preact/hooks";
import { getJson } from "../api";
import { canCall, session } from "../session";
import { useEvents, useFetch, usePolling } from "../ui/data-hooks";
import { type Volume, mergeVolumes } from "./cluster";

export const VOLUMES_PATH = "/shoal/v1/cluster/volumes";
const POLL_INTERVAL_MS = 20_000; // ms; poll interval, because replication emits no events

interface LocalVolumes {
  Volumes: { Name: string }[] | null;
}

/** Returns the live list of volumes visible to the user. Local volumes come from this node, not from the managers. */
export function useVolumes(): { volumes: Volume[] | null; error: string; reload: () => Promise<void> } {
  const [cluster, error, reloadCluster] = useFetch<Volume[]>(`${VOLUMES_PATH}?entries=1`);
  const [local, , reloadLocal] = useFetch<LocalVolumes>(canCall("GET /volumes") ? "/volumes" : VOLUMES_PATH);
  const reload = async (): Promise<void> => {
    await Promise.all([reloadCluster(), reloadLocal()]);
  };
  useEvents(["volume", "service", "node"], reload);
  usePolling(reloadCluster, POLL_INTERVAL_MS);
  const names = (local?.Volumes ?? []).map(({ Name }) => Name);
  const volumes = cluster && local && mergeVolumes(cluster, names, session.value?.server ?? "this node");
  return { volumes, error, reload };
}

interface DiskUsage {
  Volumes: { Name: string; UsageData: { Size: number } }[] | null; // the size is -1 if it cannot be measured
}

/** Fills in the sizes that the managers do not know, by measuring the volumes of this node. */
export function useMeasuredVolumes(volumes: Volume[] | null): Volume[] | null {
  const [sizes, setSizes] = useState(new Map<string, number>());
  const unmeasured = (volumes ?? []).filter(({ Size }) => !Size).map(({ Name }) => Name);
  useEffect(() => {
    if (!unmeasured.length || !canCall("GET /system/df")) return;
    const stop = new AbortController();
    getJson<DiskUsage>("/system/df?type=volume", stop.signal).then(
      ({ Volumes }) => setSizes(new Map(Volumes?.map(({ Name, UsageData }) => [Name, Math.max(UsageData.Size, 0)]))),
      () => undefined, // the sizes remain unknown
    );
    return () => stop.abort();
  }, [unmeasured.join()]);
  return volumes && volumes.map((volume) => ({ ...volume, Size: volume.Size || sizes.get(volume.Name) || 0 }));
}

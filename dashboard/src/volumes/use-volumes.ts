import { getJson } from "../api";
import { useEvents, useFetch, usePolling } from "../ui/data-hooks";
import type { NodeFailure } from "../ui/unreachable-nodes";
import { type Volume, markSetAside } from "./cluster";

export const VOLUMES_PATH = "/shoal/v1/cluster/volumes";
const POLL_INTERVAL_MS = 10_000; // ms; replication and the containers of other nodes emit no events here

interface VolumeSurvey {
  Volumes: Volume[];
  Unreachable: NodeFailure[];
}

interface LiveVolumes {
  volumes: Volume[] | null;
  unreachable: NodeFailure[];
  error: string;
  reload: () => Promise<void>;
}

export async function fetchVolumes(): Promise<Volume[]> {
  return (await getJson<VolumeSurvey>(`${VOLUMES_PATH}?nodes=1&sizes=0`)).Volumes;
}

/** Returns the volumes that the user can see on any node, and the nodes that the server could not query. */
export function useVolumes(): LiveVolumes {
  const [survey, error, reload] = useFetch<VolumeSurvey>(`${VOLUMES_PATH}?nodes=1`);
  useEvents(["volume"], reload);
  usePolling(reload, POLL_INTERVAL_MS);
  return { volumes: survey && markSetAside(survey.Volumes), unreachable: survey?.Unreachable ?? [], error, reload };
}

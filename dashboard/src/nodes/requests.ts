import { getJson, sendJson } from "../api";

interface NodeDetails {
  ID: string;
  Version: { Index: number };
  Spec: { Role: string; Availability: string; [key: string]: unknown };
}

/** Updates a node's role or availability and leaves the rest of its spec unchanged. */
export async function updateNode(id: string, changes: { Role?: string; Availability?: string }): Promise<void> {
  const { ID, Version, Spec } = await getJson<NodeDetails>(`/nodes/${encodeURIComponent(id)}`);
  await sendJson("POST", `/nodes/${ID}/update?version=${Version.Index}`, { ...Spec, ...changes });
}

interface DataLoss {
  Warnings: string[];
  Notes?: string[]; // the warnings that need no consent
}

/** Returns one warning for each volume whose latest data only this node has. */
export const fetchDataLoss = (id: string): Promise<DataLoss> =>
  getJson<DataLoss>(`/shoal/v1/cluster/node-data/${encodeURIComponent(id)}`).catch(() => ({
    Warnings: ["the node's volumes could not be checked"],
  }));

/** Returns one warning for each service that a drain would stop, or leave with fewer tasks. */
export const fetchDrainWarnings = (id: string): Promise<string[]> =>
  getJson<{ PlatformStops?: string[] }>(`/shoal/v1/cluster/node-data/${encodeURIComponent(id)}?images=0`).then(
    ({ PlatformStops }) => PlatformStops ?? [],
    (error: Error) => [`services may stop, because the check has failed: ${error.message}`],
  );

import { get, send } from "../api";

interface Inspected {
  ID: string;
  Version: { Index: number };
  Spec: { Role: string; Availability: string; [key: string]: unknown };
}

/** Updates a node's role or availability and leaves the rest of its spec unchanged. */
export async function change(id: string, part: { Role?: string; Availability?: string }): Promise<void> {
  const { ID, Version, Spec } = await get<Inspected>(`/nodes/${encodeURIComponent(id)}`);
  await send("POST", `/nodes/${ID}/update?version=${Version.Index}`, { ...Spec, ...part });
}

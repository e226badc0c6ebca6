import { ApiError, get, send } from "../api";
import { type Spec, plainImage } from "./fields";

export interface Inspected {
  ID: string;
  Version: { Index: number };
  Spec: Spec;
  PreviousSpec?: Spec;
}

export const inspect = (id: string): Promise<Inspected> => get(`/services/${encodeURIComponent(id)}`);

export function save({ ID, Version }: Inspected, spec: Spec, query = ""): Promise<void> {
  return send("POST", `/services/${ID}/update?version=${Version.Index}${query}`, spec);
}

interface Distribution {
  Descriptor: { digest: string };
  Platforms?: { architecture?: string; os?: string }[];
}

/**
 * Pins the image to its tag's current digest, so that all tasks run the same image. Keeps the tag if the registry
 * lookup fails.
 */
export async function pinned(spec: Spec): Promise<Spec> {
  const container = spec.TaskTemplate.ContainerSpec;
  if (!container || container.Image !== plainImage(container.Image)) return spec;
  const path = container.Image.split("/").map(encodeURIComponent).join("/");
  const found = await get<Distribution>(`/distribution/${path}/json`).catch((error: unknown) => {
    if (error instanceof ApiError && error.status) return null;
    throw error;
  });
  if (!found) return spec;
  const Platforms = (found.Platforms ?? []).map(({ architecture = "", os = "" }) => ({
    Architecture: architecture === "arm" ? "" : architecture, // ARM nodes report a versioned architecture name
    OS: os,
  }));
  const Placement = { ...spec.TaskTemplate.Placement, ...(Platforms.length ? { Platforms } : {}) };
  const ContainerSpec = { ...container, Image: `${container.Image}@${found.Descriptor.digest}` };
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement, ContainerSpec } };
}

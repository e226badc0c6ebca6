import { ApiError, getJson, sendJson } from "../api";
import { type ServiceSpec, stripDigest } from "./fields";

export interface ServiceDetails {
  ID: string;
  Version: { Index: number };
  Spec: ServiceSpec;
  PreviousSpec?: ServiceSpec;
}

export const inspectService = (id: string): Promise<ServiceDetails> => getJson(`/services/${encodeURIComponent(id)}`);

export function updateService({ ID, Version }: ServiceDetails, spec: ServiceSpec, query = ""): Promise<void> {
  return sendJson("POST", `/services/${ID}/update?version=${Version.Index}${query}`, spec);
}

interface Distribution {
  Descriptor: { digest: string };
  Platforms?: { architecture?: string; os?: string }[];
}

/**
 * Pins the image to its tag's current digest, so that all tasks run the same image. Keeps the tag if the registry
 * lookup fails.
 */
export async function pinImageDigest(spec: ServiceSpec): Promise<ServiceSpec> {
  const container = spec.TaskTemplate.ContainerSpec;
  if (!container || container.Image !== stripDigest(container.Image)) return spec;
  const path = container.Image.split("/").map(encodeURIComponent).join("/");
  const distribution = await getJson<Distribution>(`/distribution/${path}/json`).catch((error: unknown) => {
    if (error instanceof ApiError && error.status) return null;
    throw error;
  });
  if (!distribution) return spec;
  const Platforms = (distribution.Platforms ?? []).map(({ architecture = "", os = "" }) => ({
    Architecture: architecture === "arm" ? "" : architecture, // ARM nodes report a versioned architecture name
    OS: os,
  }));
  const Placement = { ...spec.TaskTemplate.Placement, ...(Platforms.length ? { Platforms } : {}) };
  const ContainerSpec = { ...container, Image: `${container.Image}@${distribution.Descriptor.digest}` };
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement, ContainerSpec } };
}

/** Holds the preview environments. They are polled with the findings, and only if the cluster has a preview group. */
import { accessScopedSignal } from "../access";
import { getJson } from "../api";

export const PREVIEWS_PATH = "/shoal/v1/cluster/previews";

export interface Preview {
  ID: string;
  Name: string;
  Group: string;
  URLs: string[];
  Commit: string;
  State?: string;
  ExpiresAt: string;
  IsRemoving: boolean;
  RemovalBlockers: string[];
}

export const previews = accessScopedSignal<readonly Preview[]>([]);

export const findPreview = (stack: string): Preview | undefined => previews.value.find(({ Name }) => Name === stack);

export const fetchPreviews = (timeout: AbortSignal): Promise<Preview[]> => getJson<Preview[]>(PREVIEWS_PATH, timeout);

export function setPreviews(loaded: readonly Preview[]): void {
  if (JSON.stringify(loaded) !== JSON.stringify(previews.value)) previews.value = loaded;
}

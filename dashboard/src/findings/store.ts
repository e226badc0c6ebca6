/** Keeps the findings current. They are polled, because time and DNS records change them without any event. */
import { computed, signal } from "@preact/signals";
import { getJson } from "../api";
import { fetchPreviews, setPreviews } from "../previews/store";
import { groupBy } from "../state";
import { type Finding, type StatusResponse, type SubjectType, parseFindings } from "./finding";

const POLL_INTERVAL_MS = 5000;
const MIN_PAUSE_MS = 500;
const PAUSE_FACTOR = 4; // a pause is this many times as long as the last request, which limits the load on a manager
const REQUEST_TIMEOUT_MS = 30_000;

/** The findings, errors first. It is null until they have been loaded. */
export const findings = signal<readonly Finding[] | null>(null);

/** The findings that determine the cluster's status. */
export const clusterFindings = computed(() => (findings.value ?? []).filter(({ isPreview }) => !isPreview));

/** Why the last request failed, in which case `findings` is stale. */
export const findingsError = signal("");

const bySubject = computed(() => groupBy(findings.value ?? [], (each) => `${each.SubjectType} ${each.Subject}`));

export const findingsOf = (type: SubjectType, name: string): readonly Finding[] =>
  bySubject.value.get(`${type} ${name}`) ?? [];

let dueAt = 0;

/** Reloads the findings soon, because the cluster has changed. */
export function invalidateFindings(): void {
  dueAt = 0;
}

async function loadPreviews(status: StatusResponse, stop: AbortSignal): Promise<void> {
  try {
    const loaded = status.Previews ? await fetchPreviews(AbortSignal.timeout(POLL_INTERVAL_MS)) : [];
    if (!stop.aborted) setPreviews(loaded);
  } catch {
    // The last list stays until the next poll. The findings already report an unavailable store.
  }
}

async function loadFindings(stop: AbortSignal): Promise<void> {
  try {
    const status = await getJson<StatusResponse>("/shoal/v1/cluster/status", AbortSignal.timeout(REQUEST_TIMEOUT_MS));
    if (stop.aborted) return;
    const loaded = parseFindings(status);
    if (JSON.stringify(loaded) !== JSON.stringify(findings.value)) findings.value = loaded;
    findingsError.value = "";
    await loadPreviews(status, stop);
  } catch (error) {
    if (!stop.aborted) findingsError.value = error instanceof Error ? error.message : String(error);
  }
}

/** Polls the findings while the page is visible, until `stop` aborts. */
export async function watchFindings(stop: AbortSignal): Promise<void> {
  stop.addEventListener("abort", () => (findings.value = null)); // the next user may see other stacks
  stop.addEventListener("abort", () => setPreviews([]));
  invalidateFindings();
  while (!stop.aborted) {
    const startedAt = performance.now();
    if (startedAt >= dueAt && !document.hidden) {
      dueAt = startedAt + POLL_INTERVAL_MS;
      await loadFindings(stop);
    }
    const pause = Math.min(PAUSE_FACTOR * (performance.now() - startedAt), POLL_INTERVAL_MS);
    await new Promise((resolve) => setTimeout(resolve, Math.max(pause, MIN_PAUSE_MS)));
  }
}

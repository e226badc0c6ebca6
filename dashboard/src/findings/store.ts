/** Keeps the findings current. They are polled, because time and DNS records change them without any event. */
import { computed } from "@preact/signals";
import { accessScopedSignal } from "../access";
import { getJson } from "../api";
import { Loader } from "../loader";
import { fetchPreviews, setPreviews } from "../previews/store";
import { groupBy } from "../state";
import { type Finding, type StatusResponse, type SubjectType, parseFindings, parseNotices } from "./finding";

const POLL_INTERVAL_MS = 5000;
const REQUEST_TIMEOUT_MS = 30_000;

/** The findings, errors first. It is null until they have been loaded. */
export const findings = accessScopedSignal<readonly Finding[] | null>(null);

/** The findings that determine the cluster's status. */
export const clusterFindings = computed(() => (findings.value ?? []).filter(({ isPreview }) => !isPreview));

export const statusNotices = accessScopedSignal<readonly Finding[]>([]);

/** Why the last request failed, in which case `findings` is stale. */
export const findingsError = accessScopedSignal("");

const bySubject = computed(() => groupBy(findings.value ?? [], (each) => `${each.SubjectType} ${each.Subject}`));

export const findingsOf = (type: SubjectType, name: string): readonly Finding[] =>
  bySubject.value.get(`${type} ${name}`) ?? [];

async function loadPreviews(status: StatusResponse, stop: AbortSignal): Promise<void> {
  try {
    const loaded = status.Previews ? await fetchPreviews(AbortSignal.timeout(POLL_INTERVAL_MS)) : [];
    if (!stop.aborted) setPreviews(loaded);
  } catch {
    // The last list stays until the next poll. The findings already report an unavailable store.
  }
}

async function loadFindings(stop: AbortSignal): Promise<void> {
  const status = await getJson<StatusResponse>("/shoal/v1/cluster/status", AbortSignal.timeout(REQUEST_TIMEOUT_MS));
  if (stop.aborted) return;
  const loaded = parseFindings(status);
  if (JSON.stringify(loaded) !== JSON.stringify(findings.value)) findings.value = loaded;
  const notices = parseNotices(status);
  if (JSON.stringify(notices) !== JSON.stringify(statusNotices.value)) statusNotices.value = notices;
  await loadPreviews(status, stop);
}

/** Keeps the findings current until `stop` aborts. */
export function watchFindings(stop: AbortSignal): void {
  const onData = (): void => void (findingsError.value = "");
  const onError = ({ message }: Error): void => void (findingsError.value = message);
  const loader = new Loader({ load: loadFindings, onData, onError }, stop);
  const timer = setInterval(() => loader.invalidate(), POLL_INTERVAL_MS);
  stop.addEventListener("abort", () => clearInterval(timer));
}

/** Stops and starts services with the requests of `shoal stop` and `shoal start`. The managers apply the order. */
import { getJson, sendJson } from "../api";
import type { Service } from "../state";
import type { ReportProgress } from "../ui/toast";

const POLL_INTERVAL_MS = 500;
const MAX_IDS_PER_QUERY = 32;

interface ServiceStatus {
  ID: string;
  Spec: { Name: string };
  Stopped?: boolean;
  Health: { State: string };
}

/** Returns the status of those services that still exist. */
async function fetchStatuses(ids: readonly string[]): Promise<ServiceStatus[]> {
  const statuses: ServiceStatus[] = [];
  for (let start = 0; start < ids.length; start += MAX_IDS_PER_QUERY) {
    const filters = encodeURIComponent(JSON.stringify({ id: ids.slice(start, start + MAX_IDS_PER_QUERY) }));
    statuses.push(...(await getJson<ServiceStatus[]>(`/services?status=1&filters=${filters}`)));
  }
  return statuses;
}

/** Returns the managers' notes about the services that they have skipped. */
async function requestAction(services: readonly Service[], action: "stop" | "start", options = {}): Promise<string[]> {
  const existing = await fetchStatuses(services.map(({ id }) => id)); // one-off commands can disappear at any time
  const path = `/shoal/v1/cluster/services/${action}`;
  const response = await sendJson<{ Notes?: string[] } | undefined>("POST", path, {
    Services: existing.map(({ ID }) => ID),
    ...options,
  });
  return response?.Notes ?? [];
}

async function waitUntilStopped(ids: readonly string[], report: ReportProgress): Promise<void> {
  for (;;) {
    const statuses = await fetchStatuses(ids);
    const restarted = statuses.find(({ Stopped }) => !Stopped);
    if (restarted) throw new Error(`${restarted.Spec.Name} was started again while it was stopping.`);

    const stopping = statuses.filter(({ Health }) => Health.State !== "well");
    if (!stopping.length) return;
    report(`Waiting for ${stopping.map(({ Spec }) => Spec.Name).join(", ")} to stop.`);
    await new Promise((resolve) => setTimeout(resolve, POLL_INTERVAL_MS));
  }
}

/** Requests the stop, and waits for all tasks to exit. `isNamed` means that the user chose a service, which cancels a job. */
export async function stopServices(
  services: readonly Service[],
  report: ReportProgress,
  isNamed = false,
): Promise<void> {
  await requestAction(services, "stop", isNamed ? { IsNamed: true } : {});
  await waitUntilStopped(
    services.map(({ id }) => id),
    report,
  );
}

/** Starts the services without waiting for their tasks. Unless `isNamed`, the managers can skip jobs, and return notes about them. */
export function startServices(services: readonly Service[], isNamed = false): Promise<string[]> {
  return requestAction(services, "start", isNamed ? { RunSkipped: true } : { Named: [] });
}

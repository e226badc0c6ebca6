import { getJson } from "../api";
import { useLoader } from "../ui/data-hooks";
import type { ObjectNames } from "./entries";
import { type ServiceDetails, inspectService } from "./requests";

type Named = { ID?: string; Id?: string; Name?: string; Spec?: { Name: string } };

const fetchNames = (path: string): Promise<ReadonlyMap<string, string>> =>
  getJson<Named[]>(path).then(
    (objects) =>
      new Map(objects.map((object) => [object.ID ?? object.Id ?? "", object.Spec?.Name ?? object.Name ?? ""])),
    () => new Map(), // fall back to displaying IDs
  );

export interface LoadedService {
  details: ServiceDetails;
  names: ObjectNames;
}

async function fetchService(id: string): Promise<LoadedService> {
  const filter = encodeURIComponent(JSON.stringify({ scope: ["swarm"] }));
  const [details, networks, secrets, configs] = await Promise.all([
    inspectService(id),
    fetchNames(`/networks?filters=${filter}`),
    fetchNames("/secrets"),
    fetchNames("/configs"),
  ]);
  return { details, names: { networks, secrets, configs } };
}

/**
 * Loads a service and the names of the objects it references. Returns an error message on failure and null while
 * loading. A form edits the result, so only a change of `version` triggers a reload.
 */
export function useServiceDetails(id: string, version = 0): LoadedService | string | null {
  const [loaded, error] = useLoader(`${id} ${version}`, () => fetchService(id), { isSnapshot: true });
  return error || loaded;
}

import { useEffect, useState } from "preact/hooks";
import { getJson } from "../api";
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

/**
 * Loads a service and the names of the objects it references. Returns an error message on failure and null while
 * loading. Changing `version` triggers a reload.
 */
export function useServiceDetails(id: string, version = 0): LoadedService | string | null {
  const [loaded, setLoaded] = useState<LoadedService | string | null>(null);
  useEffect(() => {
    const filter = encodeURIComponent(JSON.stringify({ scope: ["swarm"] }));
    Promise.all([
      inspectService(id),
      fetchNames(`/networks?filters=${filter}`),
      fetchNames("/secrets"),
      fetchNames("/configs"),
    ]).then(
      ([details, networks, secrets, configs]) => setLoaded({ details, names: { networks, secrets, configs } }),
      (error: Error) => setLoaded(error.message),
    );
  }, [id, version]);
  return loaded;
}

import { useEffect, useState } from "preact/hooks";
import { get } from "../api";
import type { Names } from "./entries";
import { type Inspected, inspect } from "./requests";

type Named = { ID?: string; Id?: string; Name?: string; Spec?: { Name: string } };

const names = (path: string): Promise<ReadonlyMap<string, string>> =>
  get<Named[]>(path).then(
    (all) => new Map(all.map((one) => [one.ID ?? one.Id ?? "", one.Spec?.Name ?? one.Name ?? ""])),
    () => new Map(), // fall back to displaying IDs
  );

export interface Known {
  found: Inspected;
  names: Names;
}

/**
 * Loads a service and the names of the objects it references. Returns an error message on failure and null while
 * loading. Changing `version` triggers a reload.
 */
export function useKnown(id: string, version = 0): Known | string | null {
  const [known, setKnown] = useState<Known | string | null>(null);
  useEffect(() => {
    const filter = encodeURIComponent(JSON.stringify({ scope: ["swarm"] }));
    Promise.all([inspect(id), names(`/networks?filters=${filter}`), names("/secrets"), names("/configs")]).then(
      ([found, networks, secrets, configs]) => setKnown({ found, names: { networks, secrets, configs } }),
      (error: Error) => setKnown(error.message),
    );
  }, [id, version]);
  return known;
}

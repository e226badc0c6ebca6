import { useEffect } from "preact/hooks";
import { can, session } from "../session";
import { useEvents, useLoaded } from "../ui/load";
import { type Volume, merged } from "./cluster";

export const PATH = "/shoal/v1/cluster/volumes";
const LOOK = 20_000; // ms; poll interval, because replication emits no events

interface Here {
  Volumes: { Name: string }[] | null;
}

/** Returns the live list of volumes visible to the user. Local volumes come from this node, not from the managers. */
export function useVolumes(): { found: Volume[] | null; trouble: string; again: () => Promise<void> } {
  const [cluster, trouble, lookAtAll] = useLoaded<Volume[]>(PATH);
  const [here, , lookHere] = useLoaded<Here>(can("GET /volumes") ? "/volumes" : PATH);
  const again = async (): Promise<void> => {
    await Promise.all([lookAtAll(), lookHere()]);
  };
  useEvents(["volume", "service", "node"], again);
  useEffect(() => {
    const timer = setInterval(() => document.hidden || void lookAtAll(), LOOK);
    return () => clearInterval(timer);
  }, [lookAtAll]);
  const names = (here?.Volumes ?? []).map(({ Name }) => Name);
  const found = cluster && here && merged(cluster, names, session.value?.server ?? "this node");
  return { found, trouble, again };
}

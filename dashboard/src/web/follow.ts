import { useEffect } from "preact/hooks";
import { health } from "../live";
import { useEvents, useLoaded } from "../ui/load";
import { type Address, PATH } from "./addresses";

/** Returns the live list of web addresses visible to the user. */
export function useAddresses(): { found: Address[] | null; trouble: string; again: () => Promise<void> } {
  const [found, trouble, again] = useLoaded<Address[]>(PATH);
  useEvents(["service", "node", "certificate"], again);
  const running = found?.map(({ ServiceID }) => health.value.get(ServiceID)?.running).join();
  useEffect(() => {
    if (running) void again(); // tasks emit no events
  }, [running]);
  return { found, trouble, again };
}

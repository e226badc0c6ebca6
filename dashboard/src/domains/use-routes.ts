import { useEffect } from "preact/hooks";
import { findings } from "../findings/store";
import { healthByService } from "../live";
import { useEvents, useFetch } from "../ui/data-hooks";
import { type Route, ROUTES_PATH } from "./routes";

/** Returns the live list of domains visible to the user. */
export function useRoutes(): { routes: Route[] | null; error: string; reload: () => Promise<void> } {
  const [routes, error, reload] = useFetch<Route[]>(ROUTES_PATH);
  useEvents(["service", "node", "certificate"], reload);
  const running = routes?.map(({ ServiceID }) => healthByService.value.get(ServiceID)?.running).join();
  useEffect(() => {
    if (running) void reload(); // tasks and findings emit no events
  }, [running, findings.value]);
  return { routes, error, reload };
}

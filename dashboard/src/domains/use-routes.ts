import { useEffect } from "preact/hooks";
import { healthByService } from "../live";
import { useEvents, useFetch } from "../ui/data-hooks";
import { type Route, ROUTES_PATH } from "./routes";

/** Returns the live list of domains visible to the user. */
export function useRoutes(): { routes: Route[] | null; error: string; reload: () => Promise<void> } {
  const [routes, error, reload] = useFetch<Route[]>(ROUTES_PATH);
  useEvents(["service", "node", "certificate"], reload);
  const running = routes?.map(({ ServiceID }) => healthByService.value.get(ServiceID)?.running).join();
  useEffect(() => {
    if (running) void reload(); // tasks emit no events
  }, [running]);
  return { routes, error, reload };
}

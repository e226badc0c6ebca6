import { useFetch } from "../ui/data-hooks";
import { type Route, ROUTES_PATH } from "./routes";

/** Returns the live list of domains visible to the user. */
export function useRoutes(): { routes: Route[] | null; error: string; reload: () => Promise<void> } {
  const [routes, error, reload] = useFetch<Route[]>(ROUTES_PATH);
  return { routes, error, reload };
}

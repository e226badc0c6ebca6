import { useLoader, usePolling } from "../ui/data-hooks";
import { type RemoteAccess, fetchRemoteAccess } from "./requests";

const STARTING_POLL_INTERVAL_MS = 1000;
const POLL_INTERVAL_MS = 5000;

/** Polls the state of the TCP API. A failure discards the last state, which may no longer be true. */
export function useRemoteAccess(user = ""): [access: RemoteAccess | null, error: string, reload: () => Promise<void>] {
  const [loaded, error, reload] = useLoader(user, () => fetchRemoteAccess(user));
  const access = error ? null : loaded;
  const isStarting = access?.Managers.some(({ State }) => State === "starting");
  usePolling(reload, isStarting ? STARTING_POLL_INTERVAL_MS : POLL_INTERVAL_MS);
  return [access, error, reload];
}

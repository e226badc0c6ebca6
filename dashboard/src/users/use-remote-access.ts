import { useCallback, useEffect, useState } from "preact/hooks";
import { usePolling } from "../ui/data-hooks";
import { type RemoteAccess, fetchRemoteAccess } from "./requests";

const STARTING_POLL_INTERVAL_MS = 1000;
const POLL_INTERVAL_MS = 5000;

/** Polls the state of the TCP API. A failure discards the last state, which may no longer be true. */
export function useRemoteAccess(user = ""): [access: RemoteAccess | null, error: string, reload: () => Promise<void>] {
  const [access, setAccess] = useState<RemoteAccess | null>(null);
  const [error, setError] = useState("");
  const reload = useCallback(async () => {
    try {
      setAccess(await fetchRemoteAccess(user));
      setError("");
    } catch (error) {
      setAccess(null);
      setError(error instanceof Error ? error.message : String(error));
    }
  }, [user]);
  useEffect(() => void reload(), [reload]);
  const isStarting = access?.Managers.some(({ State }) => State === "starting");
  usePolling(reload, isStarting ? STARTING_POLL_INTERVAL_MS : POLL_INTERVAL_MS);
  return [access, error, reload];
}

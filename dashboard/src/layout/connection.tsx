import { connection, isConnecting, reconnect } from "../live";
import { Status } from "../ui/status";

/** Warns that the data is missing or stale. The notice overlays the edge of the page to avoid a layout shift. */
export function ConnectionBanner() {
  const { state, error } = connection.value;
  return (
    <div role="alert">
      {error && (
        <div class="connection-banner">
          <Status tone="bad" />
          {state === "waiting" ? (
            <p>
              <strong>Cannot load the cluster.</strong> {error}
            </p>
          ) : (
            <p>
              <strong>Connection lost.</strong> The data shown may be out of date. {error}
            </p>
          )}
          <button aria-live="off" disabled={isConnecting.value} onClick={reconnect}>
            {isConnecting.value ? "Connecting…" : "Reconnect"}
          </button>
        </div>
      )}
    </div>
  );
}

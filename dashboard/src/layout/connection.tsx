import { connection, reconnect } from "../live";
import { Status } from "../ui/status";

/** Warns that the displayed data is stale. The notice overlays the edge of the page to avoid a layout shift. */
export function ConnectionBanner() {
  const status = connection.value;
  return (
    <div role="alert">
      {status.state === "lost" && (
        <div class="connection-banner">
          <Status tone="bad" />
          <p>
            <strong>Connection lost.</strong> The data shown may be out of date. {status.reason}
          </p>
          <button onClick={reconnect}>Reconnect</button>
        </div>
      )}
    </div>
  );
}

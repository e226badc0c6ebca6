import { connection, reconnect } from "../live";
import { Mark } from "../ui/mark";

/** Warns that the displayed data is stale. The notice overlays the edge of the page to avoid a layout shift. */
export function Connection() {
  const now = connection.value;
  return (
    <div role="alert">
      {now.state === "lost" && (
        <div class="lost">
          <Mark tone="bad" />
          <p>
            <strong>Connection lost.</strong> What you see may be old. {now.why}
          </p>
          <button onClick={reconnect}>Try now</button>
        </div>
      )}
    </div>
  );
}

import { stripAnsi } from "../logs/ansi";
import { useFetch, usePolling } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { Loading } from "../ui/loading";
import { BUILD_POLL_INTERVAL_MS, stackPath } from "./history";

interface Build {
  Log: string;
  FinishedAt: string | null;
  RetryAt: string | null;
}

export function BuildLog({ stack, build }: { stack: string; build: number }) {
  const [loaded, error, reload] = useFetch<Build>(`${stackPath(stack)}/builds/${build}`);
  usePolling(reload, BUILD_POLL_INTERVAL_MS, !loaded?.FinishedAt || Boolean(loaded.RetryAt));
  const text = loaded?.Log.split("\n").map(stripAnsi).join("\n");
  return (
    <>
      {error && <p class="error-text">{error}</p>}
      {!error && !loaded && <Loading />}
      {loaded && (
        <div class="stacks-log" role="region" aria-label="Build log" tabIndex={0}>
          <pre class="stacks-text">{text || "No output."}</pre>
        </div>
      )}
    </>
  );
}

export function BuildLogDialog({ stack, build, onClose }: { stack: string; build: number; onClose: () => void }) {
  return (
    <Dialog wide title={`Build ${build} of ${stack}`} onClose={onClose}>
      <BuildLog stack={stack} build={build} />
      <div class="actions end">
        <button onClick={onClose}>Close</button>
      </div>
    </Dialog>
  );
}

import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { stripAnsi } from "../logs/ansi";
import { canManage } from "../session";
import { useFetch, usePolling } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { Loading } from "../ui/loading";
import { Status, type Tone } from "../ui/status";
import { RelativeTime } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { Commit } from "./commit";
import { type RevisionSource, stackPath } from "./history";

const POLL_INTERVAL_MS = 2000;
const STATUS_TONES: Record<string, Tone> = { queued: "busy", building: "busy", deployed: "good", failed: "bad" };

interface Build {
  Number: number;
  Source: RevisionSource;
  Status: "queued" | "building" | "deployed" | "failed" | "canceled";
  Error: string;
  Revision: number;
  QueuedAt: string;
  LogSize: number;
}

interface BuildList {
  Builds: Build[];
  Following: boolean;
  PollError: string;
}

function BuildLogDialog({ stack, build, onClose }: { stack: string; build: Build; onClose: () => void }) {
  const [loaded, error, reload] = useFetch<Build & { Log: string }>(`${stackPath(stack)}/builds/${build.Number}`);
  usePolling(reload, POLL_INTERVAL_MS, loaded?.LogSize !== build.LogSize);
  const text = loaded?.Log.split("\n").map(stripAnsi).join("\n");
  return (
    <Dialog wide title={`Build ${build.Number} of ${stack}`} onClose={onClose}>
      {error && <p class="error-text">{error}</p>}
      {!error && !loaded && <Loading />}
      {loaded && (
        <div class="stacks-log" tabIndex={0}>
          <pre class="stacks-text">{text || "No output."}</pre>
        </div>
      )}
      <div class="actions end">
        <button onClick={onClose}>Close</button>
      </div>
    </Dialog>
  );
}

function BuildItem({ stack, build }: { stack: string; build: Build }) {
  const [showsLog, setShowsLog] = useState(false);
  return (
    <li class="stacks-item">
      <div>
        <p class="stacks-item-heading">
          <strong>Build {build.Number}</strong>
          <Status tone={STATUS_TONES[build.Status] ?? "off"}>{build.Status}</Status>
          <span class="hint">
            <RelativeTime at={Date.parse(build.QueuedAt) / 1000} />
            {build.Revision > 0 && `, revision ${build.Revision}`}
          </span>
        </p>
        <Commit source={build.Source} />
        {build.Error && <p class={build.Status === "failed" ? "error-text" : "hint"}>{build.Error}</p>}
      </div>
      {canManage(stack) && (
        <button class="small" aria-label={`Log of build ${build.Number}`} onClick={() => setShowsLog(true)}>
          Log
        </button>
      )}
      {showsLog && <BuildLogDialog stack={stack} build={build} onClose={() => setShowsLog(false)} />}
    </li>
  );
}

/** Lists the builds of the repository that the stack follows or has followed. Renders nothing for other stacks. */
export function Builds({ stack, isFollowing }: { stack: string; isFollowing: boolean }) {
  const [list, error, reload] = useFetch<BuildList>(`${stackPath(stack)}/builds`);
  usePolling(reload, POLL_INTERVAL_MS, isFollowing);
  if (!isFollowing && !list?.Builds.length) return null;

  const sync = () => runWithToast(() => sendJson("POST", `${stackPath(stack)}/sync`), "Checking the repository.");
  const problem = error || list?.PollError;
  return (
    <section>
      <div class="section-header">
        <h2>Builds</h2>
        {list?.Following && canManage(stack) && <button onClick={() => void sync()}>Sync now</button>}
      </div>
      {problem && <p class="error-text">{problem}</p>}
      <ul aria-label="Builds">
        {list?.Builds.toReversed().map((build) => (
          <BuildItem key={build.Number} stack={stack} build={build} />
        ))}
      </ul>
    </section>
  );
}

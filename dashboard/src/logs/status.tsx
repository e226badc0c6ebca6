import { Status } from "../ui/status";
import { formatCount } from "../ui/units";
import type { LogFollower } from "./follower";
import type { LogLine } from "./frames";

interface Props {
  follower: LogFollower;
  paused: readonly LogLine[] | null;
  lines: number; // that pass the filters
  total: number;
}

/** Shows whether the log is still streaming, and any connection error. */
export function LogStatus(props: Props) {
  return (
    <p class="logs-state" role="status">
      {describeState(props)}
    </p>
  );
}

function describeState({ follower, paused, lines, total }: Props) {
  const state = follower.state.value;
  const totalCount = formatCount(total, "line");
  const lineCount = lines === total ? totalCount : `${lines} of ${totalCount}`;
  if (typeof state === "object")
    return <Status tone="bad">Connection lost. Retrying every few seconds. {state.lost}</Status>;
  if (paused) return <Status tone="warn">Paused at {lineCount}. New lines are buffered.</Status>;
  if (state === "ended") return <Status tone="off">Log complete: {lineCount}.</Status>;
  if (state === "waiting") return <Status tone="busy">Loading…</Status>;
  if (!total) return <Status tone="good">Live. No output yet.</Status>;
  if (!lines) return <Status tone="good">Live. No line matches the filter, which hides {totalCount}.</Status>;
  return <Status tone="good">Live</Status>;
}

import { Status } from "../ui/status";
import { formatCount } from "../ui/units";
import type { LogFollower } from "./follower";
import type { LogLine } from "./frames";

interface Props {
  follower: LogFollower;
  paused: readonly LogLine[] | null;
  lines: number;
}

/** Shows whether the log is still streaming, and any connection error. */
export function LogStatus({ follower, paused, lines }: Props) {
  const state = follower.state.value;
  const lineCount = formatCount(lines, "line");
  return (
    <p class="logs-state" role="status">
      {typeof state === "object" ? (
        <Status tone="bad">Connection lost. Retrying every few seconds. {state.lost}</Status>
      ) : paused ? (
        <Status tone="warn">Paused at {lineCount}. New lines are buffered.</Status>
      ) : state === "ended" ? (
        <Status tone="off">Log complete: {lineCount}.</Status>
      ) : state === "waiting" ? (
        <Status tone="busy">Loading…</Status>
      ) : lines ? (
        <Status tone="good">Live</Status>
      ) : (
        <Status tone="good">Live. No output yet.</Status>
      )}
    </p>
  );
}

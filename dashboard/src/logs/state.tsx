import { Mark } from "../ui/mark";
import { count } from "../ui/units";
import type { Follower } from "./follow";
import type { Line } from "./frames";

interface Props {
  follower: Follower;
  paused: readonly Line[] | null;
  lines: number;
}

/** Shows whether the log is still streaming, and any connection error. */
export function State({ follower, paused, lines }: Props) {
  const now = follower.state.value;
  const shown = count(lines, "line");
  return (
    <p class="logs-state" role="status">
      {typeof now === "object" ? (
        <Mark tone="bad">Connection lost, tried again every few seconds. {now.lost}</Mark>
      ) : paused ? (
        <Mark tone="warn">Paused at {shown}. New ones are kept for later.</Mark>
      ) : now === "ended" ? (
        <Mark tone="off">It has ended. This is its log: {shown}.</Mark>
      ) : now === "waiting" ? (
        <Mark tone="busy">Reading…</Mark>
      ) : lines ? (
        <Mark tone="good">Live</Mark>
      ) : (
        <Mark tone="good">Live. Nothing has been written yet.</Mark>
      )}
    </p>
  );
}

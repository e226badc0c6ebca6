import { formatAge, now } from "../ui/time";
import { formatBytes } from "../ui/units";
import { type Volume, toUnixSeconds } from "./cluster";

const MAX_CURRENT_AGE = 60; // seconds

/** Describes when a volume's size was measured. */
function describeAge({ MeasuredAt }: Volume): string {
  return MeasuredAt ? `measured ${formatAge(toUnixSeconds(MeasuredAt))}` : "last reported";
}

/** Formats a volume's size with its age, or returns "" if it is unknown. */
export function formatVolumeSize(volume: Volume): string {
  return volume.Size || volume.MeasuredAt ? `${formatBytes(volume.Size ?? 0)}, ${describeAge(volume)}` : "";
}

/** Renders a size for a table. One that may be outdated is marked as approximate. */
export function VolumeSize({ volume }: { volume: Volume }) {
  const { Size = 0, MeasuredAt } = volume;
  if (!Size && !MeasuredAt) return <>–</>;
  const isCurrent = MeasuredAt && now.value - toUnixSeconds(MeasuredAt) < MAX_CURRENT_AGE;
  return <span title={describeAge(volume)}>{`${isCurrent ? "" : "~"}${formatBytes(Size)}`}</span>;
}

/** Reads the tags that name the paths which a snapshot misses (common/specs/inner_volumes.py). */
import type { Snapshot } from "./requests";

const TAG_PREFIX = "misses-";

/** Returns one warning for each path that backups of a volume miss. `snapshots` are ordered newest first. */
export function describeMissedPaths(snapshots: readonly Pick<Snapshot, "ID" | "Volume" | "Tags">[]): string[] {
  const warnings = new Map<string, string>();
  for (const { ID, Volume, Tags } of snapshots) {
    for (const tag of Tags.filter((tag) => tag.startsWith(TAG_PREFIX))) {
      const key = `${Volume} ${tag}`;
      if (warnings.has(key)) continue;
      const path = decodePath(tag.slice(TAG_PREFIX.length));
      warnings.set(
        key,
        `Backups of ${Volume} up to snapshot ${ID.slice(0, 8)} are incomplete: they do not contain ${path}, which the image declares as a separate VOLUME. If the service still writes there, its status names the steps that correct it.`,
      );
    }
  }
  return [...warnings.values()];
}

function decodePath(encoded: string): string {
  try {
    return decodeURIComponent(encoded);
  } catch {
    return encoded; // users can add tags with restic
  }
}

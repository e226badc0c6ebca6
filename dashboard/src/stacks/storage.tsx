import { BackupList } from "../backups/list";
import { stacks } from "../live";
import { canCall } from "../session";
import type { Service } from "../state";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { UnreachableNodes } from "../ui/unreachable-nodes";
import { MISSING_VOLUME_FACTS, VolumeTable, useConsumers } from "../volumes";
import { ScheduleBackupsButton, canScheduleBackups } from "../volumes/schedule-dialog";
import { useVolumes } from "../volumes/use-volumes";

/** Returns whether the volume has the stack's prefix. The stack shop does not own the volumes of shop_staging. */
function isNamedAfter(stack: string, volume: string): boolean {
  const candidates = [...stacks.value.keys()].filter((name) => volume.startsWith(`${name}_`));
  return candidates.includes(stack) && candidates.every((name) => name.length <= stack.length);
}

/** Lists the volumes that a stack mounts or has created, and their backups. */
export function StackStorage({ stack, members }: { stack: string; members: readonly Service[] }) {
  const { volumes, unreachable, error, reload } = useVolumes();
  const consumersOf = useConsumers(unreachable);
  if (error) return <EmptyState title="Failed to load volumes">{error}</EmptyState>;
  if (!volumes) return <Loading />;

  const mounted = volumes.filter(({ Services }) => members.some(({ name }) => Services.includes(name)));
  const belongsToStack = (name: string): boolean =>
    mounted.some(({ Name }) => Name === name) || isNamedAfter(stack, name);
  const own = volumes.filter(({ Name }) => belongsToStack(Name));
  return (
    <>
      <UnreachableNodes nodes={unreachable} consequence={MISSING_VOLUME_FACTS} />
      {own.some(canScheduleBackups) && (
        <div class="section-header">
          <h2>Volumes</h2>
          <ScheduleBackupsButton volumes={own} />
        </div>
      )}
      {own.length ? <VolumeTable volumes={own} consumersOf={consumersOf} /> : <EmptyState title="No volumes" />}
      {canCall("POST /shoal/v1/volumes/snapshots") && (
        <BackupList volumes={own} includes={belongsToStack} onRestored={reload} />
      )}
    </>
  );
}

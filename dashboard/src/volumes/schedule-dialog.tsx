import { useState } from "preact/hooks";
import { BACKUPS_PATH, type Target } from "../backups/requests";
import { pageUrl } from "../router";
import { canCall, canManage } from "../session";
import { nestLines, yamlString } from "../ui/compose-lines";
import { useFetch } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { SelectField, TextField } from "../ui/field";
import { LinesToAdd } from "../ui/lines-to-add";
import { Loading } from "../ui/loading";
import { Notice } from "../ui/notice";
import type { ComposeEntry, Volume } from "./cluster";

const TARGETS_PATH = `${BACKUPS_PATH}/targets`;
const SAMPLE_TARGET = "offsite";

type SchedulableVolume = Volume & { BackupEntry: ComposeEntry };

/** Returns whether the volume has no backup schedule, and the user can add one in a compose file. */
export const canScheduleBackups = (volume: Volume): volume is SchedulableVolume =>
  !volume.Target && !!volume.BackupEntry && canManage(volume.BackupEntry.Stack);

function ScheduleLines({ entry, target }: { entry: ComposeEntry; target: string }) {
  const lines = ["backup:", `  to: ${yamlString(target)}`, "  every: 6h", "  keep: {last: 8, daily: 7, weekly: 4}"];
  return (
    <>
      <LinesToAdd text={nestLines(entry.Keys, lines)} />
      <p>Merge the lines into the compose file of {entry.Stack}, then push or deploy it.</p>
    </>
  );
}

function LinesForListedTarget({ entry }: { entry: ComposeEntry }) {
  const [targets, error] = useFetch<Target[]>(TARGETS_PATH);
  const [selected, setSelected] = useState("");
  if (error) return <p class="error-text">{error}</p>;
  if (!targets) return <Loading />;

  const target = selected || targets[0]?.Name || SAMPLE_TARGET;
  return (
    <>
      {targets.length ? (
        <SelectField
          name="Target"
          label="Backup target"
          value={target}
          onChange={setSelected}
          options={targets.map(({ Name }) => [Name, Name])}
        />
      ) : (
        <Notice tone="warn">
          No backups are made until you <a href={pageUrl("targets")}>add a backup target</a> named {target}.
        </Notice>
      )}
      <ScheduleLines entry={entry} target={target} />
    </>
  );
}

/** A deploy user can name any target, but cannot list them. */
function LinesForTypedTarget({ entry }: { entry: ComposeEntry }) {
  const [target, setTarget] = useState("");
  return (
    <>
      <TextField
        name="Target"
        label="Backup target"
        hint="Ask an admin for the target's name."
        placeholder={SAMPLE_TARGET}
        value={target}
        onInput={setTarget}
      />
      <ScheduleLines entry={entry} target={target.trim() || SAMPLE_TARGET} />
    </>
  );
}

/** Opens a dialog with the compose lines that back up one of `volumes`. Renders nothing if none can get a schedule. */
export function ScheduleBackupsButton({ volumes }: { volumes: readonly Volume[] }) {
  const [isOpen, setOpen] = useState(false);
  const [selected, setSelected] = useState("");
  const candidates = volumes.filter(canScheduleBackups);
  const volume = candidates.find(({ Name }) => Name === selected) ?? candidates[0];
  if (!volume) return null;

  const Lines = canCall(`GET ${TARGETS_PATH}`) ? LinesForListedTarget : LinesForTypedTarget;
  return (
    <>
      <button onClick={() => setOpen(true)}>Schedule backups</button>
      {isOpen && (
        <Dialog title="Schedule a volume's backups" onClose={() => setOpen(false)}>
          <SelectField
            name="Volume"
            label="Volume"
            value={volume.Name}
            onChange={setSelected}
            options={candidates.map(({ Name }) => [Name, Name])}
          />
          <Lines entry={volume.BackupEntry} />
        </Dialog>
      )}
    </>
  );
}

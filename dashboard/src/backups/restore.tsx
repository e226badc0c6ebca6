import { useEffect, useRef, useState } from "preact/hooks";
import { nodes, services } from "../live";
import type { Service } from "../state";
import { ConsentNotice, useConsent } from "../ui/consent";
import { Dialog } from "../ui/dialog";
import { nameFields } from "../ui/flags";
import { FieldError, Form } from "../ui/form";
import { AbsoluteTime } from "../ui/time";
import { runWithProgress } from "../ui/toast";
import { type Volume, toUnixSeconds } from "../volumes/cluster";
import { fetchVolumes } from "../volumes/use-volumes";
import {
  type RestorePlan,
  type Snapshot,
  fetchRestorePlan,
  listRestoreHarms,
  restoreAsNewVolume,
  restoreInPlace,
} from "./requests";

interface Props {
  snapshot: Snapshot;
  /** The volume that has the backup's name, unless it was removed. */
  volume: Volume | undefined;
  onClose: () => void;
  onRestored: () => unknown;
}

const RESERVE_LABEL = "Use the disk space that is reserved for applications";

const nameRestoreFields = (text: string): string => nameFields(text, { "--use-reserve": RESERVE_LABEL });

/** The restoring node checks only its own volumes. */
async function checkNameIsFree(name: string): Promise<void> {
  const nodes = (await fetchVolumes()).find(({ Name }) => Name === name)?.Nodes ?? [];
  if (nodes[0]) throw new FieldError("To", `Volume ${name} already exists on ${nodes[0].Name}. Choose another name.`);
}

/** Returns whether a service has run to completion. Starting it would run it again, on the restored data. */
function hasFinished({ health, next }: Service): boolean {
  return !next && health !== undefined && health.done > 0 && health.done >= health.wanted;
}

function findServicesToStop({ Services }: Volume): Service[] {
  return [...services.value.values()].filter((service) => Services.includes(service.name) && !hasFinished(service));
}

/** Returns the node that has the volume, or undefined if the user must choose a node. */
function findVolumeNode({ Home, HomeID = "", HomeState, Nodes }: Volume): { id: string; name: string } | undefined {
  if (Home) return HomeState === "ready" ? { id: HomeID, name: Home } : undefined;
  const [node] = Nodes;
  return Nodes.length === 1 && node?.State === "ready" ? { id: node.ID, name: node.Name } : undefined;
}

function canRead(node: string, { StoredOn = [] }: Snapshot): boolean {
  return !StoredOn.length || StoredOn.includes(node);
}

function ReplacementWarning({ volume, node }: { volume: Volume; node: string }) {
  const running = findServicesToStop(volume).filter(({ stopped }) => !stopped);
  return (
    <>
      <p>
        This replaces all data in <strong>{volume.Name}</strong>
        {node && ` on ${node}`}, including everything written since the backup. The current data is kept as a separate
        volume, such as {volume.Name}.before-1.
      </p>
      {running.length > 0 && (
        <p>
          These services stop during the restore, then start again:{" "}
          <strong>{running.map(({ name }) => name).join(", ")}</strong>.
        </p>
      )}
    </>
  );
}

/** Confirms and starts a restore, either in place of the volume's data or into a new volume. */
export function RestoreDialog({ snapshot, volume, onClose, onRestored }: Props) {
  const [isCopy, setIsCopy] = useState(false);
  const [newName, setNewName] = useState(volume ? `${snapshot.Volume}-restored` : snapshot.Volume);
  const readers = [...nodes.value.values()].filter(({ id, state }) => state === "ready" && canRead(id, snapshot));
  const defaultNode = readers.find(({ id }) => id === snapshot.Node) ?? (readers.length === 1 ? readers[0] : undefined);
  const [chosenNode, setChosenNode] = useState(defaultNode?.id ?? "");
  const holder = volume && findVolumeNode(volume);
  const isOutOfReach = holder !== undefined && !canRead(holder.id, snapshot);
  const volumeNode = holder && !isOutOfReach ? holder.name : "";
  const replaces = volume !== undefined && !isCopy && !isOutOfReach;
  const name = replaces ? snapshot.Volume : newName;
  const request = {
    Volume: snapshot.Volume,
    Target: snapshot.Target,
    At: `snapshot:${snapshot.ID}`,
    To: name,
    On: volumeNode ? "" : chosenNode,
  };
  const [checked, setChecked] = useState({ request: "", plan: {} as RestorePlan });
  const plan = checked.request === JSON.stringify(request) ? checked.plan : {};
  const warnings = (plan.Warnings ?? []).map(nameRestoreFields);
  const consent = useConsent(listRestoreHarms(plan, replaces).map(nameRestoreFields));
  const notes = warnings.filter((warning) => !consent.harms.includes(warning));
  const [usesReserve, setUsesReserve] = useState(false);
  const isOpen = useRef(true);
  useEffect(() => () => void (isOpen.current = false), []);

  const submit = async (): Promise<void> => {
    if (!replaces) await checkNameIsFree(name);
    if (warnings.length === 0) {
      const found = await fetchRestorePlan(request);
      setChecked({ request: JSON.stringify(request), plan: found });
      if (found.Warnings?.length || !isOpen.current) return;
    }

    const confirmed = warnings.length > 0 && usesReserve ? { ...request, UseReserve: true } : request;
    const restore = replaces ? restoreInPlace : restoreAsNewVolume;
    onClose();
    await runWithProgress(`Restoring ${name}.`, (report) => restore(confirmed, report), `Restored ${name}.`);
    onRestored();
  };
  return (
    <Dialog title={`Restore ${snapshot.Volume}?`} onClose={onClose}>
      <Form
        flags={replaces ? {} : { "--to": "Name" }}
        action={replaces ? "Replace data" : "Restore"}
        canSubmit={consent.isGiven}
        danger={replaces}
        submit={submit}
        onCancel={onClose}
      >
        <p>
          Backup {snapshot.ID.slice(0, 8)} in {snapshot.Target} was taken on{" "}
          <AbsoluteTime time={toUnixSeconds(snapshot.Time)} />.
          {snapshot.Tags.includes("empty") && <strong> It contains no files.</strong>}
        </p>
        {isOutOfReach && (
          <p>
            It is in a directory on {readers.map(({ name }) => name).join(", ")}, which {holder.name} cannot read, so it
            is restored into a new volume.{volume?.Home && " To replace the data instead, move the volume there first."}
          </p>
        )}
        {volume && !isOutOfReach && (
          <label class="inline">
            <input
              type="checkbox"
              checked={isCopy}
              // This has the initial focus, so a repeated Enter would confirm the dialog unread.
              onKeyDown={(event) => event.key === "Enter" && event.preventDefault()}
              onChange={(event) => setIsCopy(event.currentTarget.checked)}
            />
            Restore into a new volume
          </label>
        )}
        {replaces ? (
          <ReplacementWarning volume={volume} node={volumeNode} />
        ) : (
          <label>
            Name
            <input required value={newName} onInput={(event) => setNewName(event.currentTarget.value.trim())} />
            <span class="hint">No existing data is replaced.</span>
          </label>
        )}
        {!volumeNode && (
          <label>
            Node
            <select required value={chosenNode} onChange={(event) => setChosenNode(event.currentTarget.value)}>
              <option value="">Choose a node</option>
              {readers.map(({ id, name }) => (
                <option key={id} value={id}>
                  {name}
                </option>
              ))}
            </select>
          </label>
        )}
        {notes.map((note) => (
          <p key={note} role="alert">
            <strong>Warning:</strong> {note}.
          </p>
        ))}
        <ConsentNotice consent={consent} />
        {warnings.length > 0 && plan.MayNotFit && (
          <label class="inline">
            <input
              type="checkbox"
              checked={usesReserve}
              onChange={(event) => setUsesReserve(event.currentTarget.checked)}
            />
            {RESERVE_LABEL}
          </label>
        )}
      </Form>
    </Dialog>
  );
}

import { useState } from "preact/hooks";
import { FindingNotices } from "../findings/list";
import { findingsOf } from "../findings/store";
import { sendJson } from "../api";
import { BackupList } from "../backups/list";
import { navigate, pageUrl } from "../router";
import { canCall, session } from "../session";
import { askConfirmation } from "../ui/dialog";
import { PropertyList } from "../ui/property-list";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { Table } from "../ui/table";
import { RelativeTime } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { formatBytes } from "../ui/units";
import { type Consumer, ConsumerList } from "../ui/consumer-list";
import { type Replica, type Volume, volumeHealth, toUnixSeconds } from "./cluster";
import { BackupDialog, MoveVolumeDialog } from "./dialogs";
import { ScheduleBackupsButton } from "./schedule-dialog";
import { VOLUMES_PATH } from "./use-volumes";

interface Props {
  volume: Volume;
  consumers: readonly Consumer[] | null;
  reload: () => Promise<void>;
}

/** Removes a volume from all nodes. A volume that exists only on this node is removed directly. */
async function remove({ Name, Home, Nodes }: Volume): Promise<boolean> {
  const isLocalOnly = !Home && Nodes.length === 1 && Nodes[0]?.Name === session.value?.server;
  const text = `All data in the volume will be deleted${isLocalOnly ? "" : " from all nodes, including replicas"}. Backups are kept.`;
  if (!(await askConfirmation({ title: `Remove volume ${Name}?`, text, action: "Remove", danger: true }))) return false;
  const path = isLocalOnly ? "/volumes" : VOLUMES_PATH;
  return runWithToast(() => sendJson("DELETE", `${path}/${encodeURIComponent(Name)}`), `Removed ${Name}.`);
}

export function VolumeDetail({ volume, consumers, reload }: Props) {
  const [open, setOpen] = useState<"move" | "backup" | "">("");
  const [backupListKey, setBackupListKey] = useState(0); // a new key reloads the list
  const health = volumeHealth(volume, findingsOf("volume", volume.Name));
  const {
    Name,
    Home,
    HomeID,
    Nodes,
    Size,
    Wanted,
    Copies = [],
    BackedUp,
    Target,
    Moving,
    Closed,
    Losses = [],
  } = volume;
  const isPrimaryReady = volume.HomeState === "ready";
  const close = (): void => {
    if (open === "backup") setBackupListKey((key) => key + 1);
    setOpen("");
    void reload();
  };
  const cancelMove = (): Promise<boolean> =>
    runWithToast(
      () => sendJson("POST", `${VOLUMES_PATH}/${encodeURIComponent(Name)}/move`, { Node: HomeID }),
      `Move canceled. ${Name} stays on ${Home}.`,
    );
  const acknowledge = (): Promise<boolean> =>
    runWithToast(
      () => sendJson("POST", `${VOLUMES_PATH}/${encodeURIComponent(Name)}/ack`),
      `Acknowledged the loss in ${Name}.`,
    );
  const removeAll = async (): Promise<void> => {
    if (await remove(volume)) navigate(pageUrl("volumes"));
  };
  return (
    <>
      <PageHeader
        title={Name}
        breadcrumbs={[{ title: "Volumes", href: pageUrl("volumes") }]}
        note={<Status tone={health.tone}>{health.label}</Status>}
      >
        {Losses.length > 0 && canCall(`POST ${VOLUMES_PATH}/{name}/ack`) && (
          <button onClick={() => void acknowledge().then(reload)}>Acknowledge loss</button>
        )}
        {isPrimaryReady && canCall(`POST ${VOLUMES_PATH}/{name}/move`) && (
          <button onClick={() => (Moving ? void cancelMove().then(reload) : setOpen("move"))}>
            {Moving ? "Cancel move" : "Move"}
          </button>
        )}
        {canCall("POST /shoal/v1/volumes/backup") && <button onClick={() => setOpen("backup")}>Back up</button>}
        <ScheduleBackupsButton volumes={[volume]} />
        {consumers?.every(({ isIdle }) => isIdle) && canCall(`DELETE ${VOLUMES_PATH}/{name}`) && (
          <button class="destructive" onClick={() => void removeAll()}>
            Remove
          </button>
        )}
      </PageHeader>
      <FindingNotices health={health} />
      <PropertyList
        items={[
          ["Primary node", Home],
          ["Nodes", !Home && Nodes.map((node) => node.Name).join(", ")],
          ["Moving to", Moving && `${Moving}${Closed ? " (services stopped)" : ""}`],
          ["Size", Size ? formatBytes(Size) : ""],
          ["Last backup", BackedUp ? <RelativeTime at={toUnixSeconds(BackedUp)} /> : Target ? "none yet" : ""],
          ["Backup target", Target],
          ["Used by", <ConsumerList consumers={consumers} />],
        ]}
      />
      {Boolean(Wanted || Copies.length) && <ReplicaTable replicas={Copies} desired={Wanted ?? 0} />}
      <PreviousData volume={volume} reload={reload} />
      {canCall("POST /shoal/v1/volumes/snapshots") && (
        <BackupList key={backupListKey} volumes={[volume]} only={volume} onRestored={reload} />
      )}
      {open === "move" && <MoveVolumeDialog volume={volume} onClose={close} />}
      {open === "backup" && <BackupDialog volume={volume} onClose={close} />}
    </>
  );
}

function ReplicaTable({ replicas, desired }: { replicas: readonly Replica[]; desired: number }) {
  const readyReplicas = replicas.filter(({ Taken }) => Taken).length;
  return (
    <section>
      <div class="section-header">
        <h2>{`${readyReplicas} of ${desired} replicas`}</h2>
      </div>
      {replicas.length > 0 && (
        <Table
          label="Replicas"
          rows={replicas}
          rowKey={({ Node }) => Node}
          columns={[
            { title: "Node", width: "40%", cell: ({ Node }) => Node },
            {
              title: "State",
              cell: ({ State, Taken }) =>
                State !== "ready" ? (
                  <Status tone="bad">{State}</Status>
                ) : (
                  <Status tone={Taken ? "good" : "busy"}>{Taken ? "ready" : "syncing"}</Status>
                ),
            },
            {
              title: "Snapshot",
              width: "108px",
              cell: ({ Taken }) => Taken && <RelativeTime at={toUnixSeconds(Taken)} />,
            },
          ]}
        />
      )}
    </section>
  );
}

/** Lists the data that restores and failovers set aside, which is never removed automatically. */
function PreviousData({ volume: { Name: volumeName, Aside = [] }, reload }: Pick<Props, "volume" | "reload">) {
  const discard = async (name: string, node: string): Promise<void> => {
    const text = `This is the data that ${node} held before a restore or failover. It may contain writes that exist nowhere else.`;
    if (!(await askConfirmation({ title: `Remove ${name}?`, text, action: "Remove", danger: true }))) return;
    await runWithToast(() => sendJson("DELETE", `${VOLUMES_PATH}/${encodeURIComponent(name)}`), `Removed ${name}.`);
    await reload();
  };
  const revert = async (To: string, Node: string): Promise<void> => {
    const text = `The services restart on ${Node} with this data. The current data is set aside, not merged.`;
    if (!(await askConfirmation({ title: `Switch back to ${To}?`, text, action: "Switch back" }))) return;
    const path = `${VOLUMES_PATH}/${encodeURIComponent(volumeName)}/revert`;
    await runWithToast(() => sendJson("POST", path, { To, Node }), `Switching to ${To}.`);
    await reload();
  };
  if (!Aside.length) return null;
  return (
    <section>
      <div class="section-header">
        <h2>Previous data</h2>
      </div>
      <Table
        label="Previous data"
        rows={Aside}
        rowKey={({ Name, Node }) => `${Name} ${Node}`}
        columns={[
          { title: "Volume", cell: ({ Name }) => <a href={pageUrl("volumes", Name)}>{Name}</a> },
          { title: "Node", minViewport: "half", cell: ({ Node }) => Node },
          {
            title: " ",
            width: "88px",
            numeric: true,
            cell: ({ Name, Node }) =>
              canCall(`POST ${VOLUMES_PATH}/{name}/revert`) && (
                <button
                  class="small destructive"
                  aria-label={`Revert to ${Name}`}
                  onClick={() => void revert(Name, Node)}
                >
                  Revert
                </button>
              ),
          },
          {
            title: "",
            width: "104px",
            numeric: true,
            cell: ({ Name, Node }) =>
              canCall(`DELETE ${VOLUMES_PATH}/{name}`) && (
                <button
                  class="small destructive"
                  aria-label={`Remove ${Name}`}
                  onClick={() => void discard(Name, Node)}
                >
                  Remove
                </button>
              ),
          },
        ]}
      />
    </section>
  );
}

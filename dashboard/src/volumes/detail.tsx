import { useState } from "preact/hooks";
import { FindingNotices } from "../findings/list";
import { findingsOf } from "../findings/store";
import { sendJson } from "../api";
import { BackupList } from "../backups/list";
import { navigate, pageUrl } from "../router";
import { canCall } from "../session";
import { ActionButton } from "../ui/action-button";
import { askConfirmation } from "../ui/dialog";
import { PropertyList } from "../ui/property-list";
import { PageHeader } from "../ui/page-header";
import { Status } from "../ui/status";
import { Table } from "../ui/table";
import { AbsoluteTime, RelativeTime, formatAge } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { Notice } from "../ui/notice";
import { type NodeFailure, UnreachableNodes } from "../ui/unreachable-nodes";
import { isNarrow } from "../ui/viewport";
import { type Consumer, ConsumerList } from "../ui/consumer-list";
import { type Replica, type Volume, volumeHealth, toUnixSeconds, countReplicas } from "./cluster";
import { BackupDialog } from "./backup-dialog";
import { findSilentNodes } from "./consumers";
import { MoveVolumeDialog } from "./dialogs";
import { removeVolume } from "./removal";
import { VolumeSize, formatVolumeSize } from "./size";
import { ScheduleBackupsButton } from "./schedule-dialog";
import { VOLUMES_PATH } from "./use-volumes";

interface Props {
  volume: Volume;
  /** All volumes, including those that hold this one's previous data. */
  volumes: readonly Volume[];
  unreachable: readonly NodeFailure[];
  consumers: readonly Consumer[] | null;
  reload: () => Promise<void>;
}

function describeRemovalDelays(silentNodes: readonly NodeFailure[]): string[] {
  return silentNodes.map(
    ({ Node }) =>
      `The removal stays pending until node ${Node} responds. That node keeps the volume if a standalone container mounts it.`,
  );
}

/** Explains why a volume on another node has no Back up button, or returns "". */
function describeBackupLimit({ Name, Home, Nodes, BackupNodes = [] }: Volume, isSilent: boolean): string {
  const node = Home || Nodes[0]?.Name;
  if (BackupNodes.length || isSilent || !Nodes.length) return "";
  return `No service uses this volume, so only ${node} itself can back it up. Run \`shoal volume backup ${Name} --to REPOSITORY\` there.`;
}

export function VolumeDetail({ volume, volumes, unreachable, consumers, reload }: Props) {
  const [open, setOpen] = useState<"move" | "backup" | "">("");
  const health = volumeHealth(volume, findingsOf("volume", volume.Name));
  const { Name, Home, HomeID, Nodes, Wanted, Copies = [], BackedUp, Target, Moving, Closed, Losses = [] } = volume;
  const isPrimaryReady = volume.HomeState === "ready";
  const silentNodes = findSilentNodes(volume, unreachable);
  const canBackUp = canCall("POST /shoal/v1/volumes/backup");
  const backupLimit = describeBackupLimit(volume, silentNodes.length > 0);
  const isInUse = Boolean(volume.Services.length) || consumers?.some(({ isIdle }) => !isIdle);
  const close = (): void => {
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
    const loss = "All data in the volume will be deleted from all nodes, including replicas. Backups are kept.";
    const delays = [
      ...(consumers ?? []).flatMap(({ warning }) => warning ?? []),
      ...describeRemovalDelays(silentNodes),
    ];
    const outcome = await removeVolume(Name, loss, delays);
    await reload();
    if (outcome === "removed") navigate(pageUrl("volumes"));
  };
  return (
    <>
      <PageHeader
        title={Name}
        breadcrumbs={[{ title: "Volumes", href: pageUrl("volumes") }]}
        note={<Status tone={health.tone}>{health.label}</Status>}
      >
        {Losses.length > 0 && canCall(`POST ${VOLUMES_PATH}/{name}/ack`) && (
          <ActionButton onClick={() => acknowledge().then(reload)}>Acknowledge loss</ActionButton>
        )}
        {isPrimaryReady && canCall(`POST ${VOLUMES_PATH}/{name}/move`) && (
          <ActionButton onClick={async () => (Moving ? cancelMove().then(reload) : setOpen("move"))}>
            {Moving ? "Cancel move" : "Move"}
          </ActionButton>
        )}
        {canBackUp && Boolean(volume.BackupNodes?.length) && <button onClick={() => setOpen("backup")}>Back up</button>}
        <ScheduleBackupsButton volumes={[volume]} />
        {!isInUse && !volume.Removing?.length && canCall(`DELETE ${VOLUMES_PATH}/{name}`) && (
          <ActionButton class="destructive" onClick={removeAll}>
            Remove
          </ActionButton>
        )}
      </PageHeader>
      <FindingNotices health={health} />
      <UnreachableNodes nodes={silentNodes} consequence="The volume's use and size there are not known." />
      {canBackUp && backupLimit && <Notice tone="off">{backupLimit}</Notice>}
      <PropertyList
        items={[
          ["Primary node", Home],
          ["Nodes", !Home && Nodes.map((node) => node.Name).join(", ")],
          ["Moving to", Moving && `${Moving}${Closed ? " (services stopped)" : ""}`],
          ["Size", formatVolumeSize(volume)],
          ["Set aside", volume.SetAsideAt && <AbsoluteTime time={toUnixSeconds(volume.SetAsideAt)} />],
          ["Last backup", BackedUp ? <RelativeTime at={toUnixSeconds(BackedUp)} /> : Target ? "none yet" : ""],
          ["Backup target", Target],
          ["Used by", <ConsumerList consumers={consumers} />],
        ]}
      />
      {Boolean(Wanted || Copies.length) && <ReplicaTable replicas={Copies} desired={Wanted ?? 0} />}
      <PreviousData volume={volume} volumes={volumes} unreachable={unreachable} reload={reload} />
      {canCall("POST /shoal/v1/volumes/snapshots") && <BackupList volumes={[volume]} only={Name} onRestored={reload} />}
      {open === "move" && <MoveVolumeDialog volume={volume} onClose={close} />}
      {open === "backup" && (
        <BackupDialog
          volume={volume}
          onBackedUp={() => void reload()}
          onClose={() => setOpen((dialog) => (dialog === "backup" ? "" : dialog))}
        />
      )}
    </>
  );
}

function ReplicaStatus({ replica: { State, Taken, Outdated } }: { replica: Replica }) {
  if (State !== "ready") return <Status tone="bad">{State}</Status>;
  if (Outdated) return <Status tone="warn">outdated</Status>;
  return Taken ? <Status tone="good">ready</Status> : <Status tone="busy">syncing</Status>;
}

function ReplicaTable({ replicas, desired }: { replicas: readonly Replica[]; desired: number }) {
  const readyReplicas = countReplicas(replicas);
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
            { title: "Node", cell: ({ Node }) => Node },
            {
              title: "State",
              width: "112px",
              cell: (replica) => <ReplicaStatus replica={replica} />,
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

/** Returns what the table has no column for. */
function describePreviousData({ Removing, SetAsideAt }: Volume): string {
  if (Removing?.length) return "removal pending";
  return isNarrow.value && SetAsideAt ? `set aside ${formatAge(toUnixSeconds(SetAsideAt))}` : "";
}

/** Lists the data that restores and failovers set aside, which is never removed automatically. */
function PreviousData({ volume, volumes, unreachable, reload }: Omit<Props, "consumers">) {
  const { Name: volumeName } = volume;
  const rows = (volume.Aside ?? []).flatMap((aside) => {
    const data = volumes.find(({ Name }) => Name === aside.Name);
    return data ? [{ ...aside, data }] : [];
  });
  const discard = async (data: Volume, node: string): Promise<void> => {
    const loss = `This is the data that ${node} held before a restore or failover. It may contain writes that exist nowhere else.`;
    await removeVolume(data.Name, loss, describeRemovalDelays(findSilentNodes(data, unreachable)));
    await reload();
  };
  const revert = async (To: string, Node: string): Promise<void> => {
    const text = `The services restart on ${Node} with this data. The current data is set aside, not merged.`;
    if (!(await askConfirmation({ title: `Switch back to ${To}?`, text, action: "Switch back" }))) return;
    const path = `${VOLUMES_PATH}/${encodeURIComponent(volumeName)}/revert`;
    await runWithToast(() => sendJson("POST", path, { To, Node }), `Switching to ${To}.`);
    await reload();
  };
  if (!rows.length) return null;
  return (
    <section>
      <div class="section-header">
        <h2>Previous data</h2>
      </div>
      <Table
        label="Previous data"
        rows={rows}
        rowKey={({ Name, Node }) => `${Name} ${Node}`}
        columns={[
          {
            title: "Volume",
            cell: ({ Name }) => <a href={pageUrl("volumes", Name)}>{Name}</a>,
            reason: ({ data }) => describePreviousData(data),
          },
          {
            title: "Set aside",
            minViewport: "half",
            cell: ({ data: { SetAsideAt } }) => (SetAsideAt ? <RelativeTime at={toUnixSeconds(SetAsideAt)} /> : "–"),
          },
          {
            title: "Size",
            width: "84px",
            numeric: true,
            minViewport: "half",
            cell: ({ data }) => <VolumeSize volume={data} />,
          },
          { title: "Node", minViewport: "half", cell: ({ Node }) => Node },
          {
            title: " ",
            width: "96px",
            numeric: true,
            cell: ({ Name, Node }) =>
              canCall(`POST ${VOLUMES_PATH}/{name}/revert`) && (
                <ActionButton
                  class="small destructive"
                  aria-label={`Revert to ${Name}`}
                  onClick={() => revert(Name, Node)}
                >
                  Revert
                </ActionButton>
              ),
          },
          {
            title: "",
            width: "104px",
            numeric: true,
            cell: ({ Name, Node, data }) =>
              canCall(`DELETE ${VOLUMES_PATH}/{name}`) && (
                <ActionButton
                  class="small destructive"
                  aria-label={`Remove ${Name}`}
                  onClick={() => discard(data, Node)}
                >
                  Remove
                </ActionButton>
              ),
          },
        ]}
      />
    </section>
  );
}

import { useEffect, useRef, useState } from "preact/hooks";
import { ActionButton } from "../ui/action-button";
import { useLoader } from "../ui/data-hooks";
import { Dialog } from "../ui/dialog";
import { DialogActions } from "../ui/dialog-actions";
import { EmptyState } from "../ui/empty-state";
import { Loading } from "../ui/loading";
import { type Column, Table } from "../ui/table";
import { AbsoluteTime } from "../ui/time";
import { runWithToast } from "../ui/toast";
import { formatBytes } from "../ui/units";
import { toUnixSeconds } from "../volumes/cluster";
import { type BackupFile, type BackupLocation, downloadBackupFile, fetchBackupFiles } from "./file-requests";
import type { Snapshot } from "./requests";

interface Props {
  snapshot: Snapshot;
  target: string;
  /** The node that reads the backup, or "" for the one that has the volume. */
  node: string;
  onClose: () => void;
}

/** Returns a file's name with its invisible characters escaped, so that they cannot hide or reorder a part of it. */
function displayName(path: string): string {
  const name = path.slice(path.lastIndexOf("/") + 1);
  return name.replace(/[\p{Cc}\u202a-\u202e\u2066-\u2069]/gu, (char) => {
    return `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`;
  });
}

function useFiles(location: BackupLocation, path: string): { files?: BackupFile[]; error?: string } {
  const load = async (stop: AbortSignal) => ({ path, files: await fetchBackupFiles(location, path, stop) });
  const [result, error] = useLoader(`${location.At} ${location.On} ${path}`, load, {
    isSnapshot: true,
    isFailureFinal: true,
  });
  if (error) return { error };
  return result?.path === path ? result : {};
}

function Breadcrumbs({ volume, path, open }: { volume: string; path: string; open: (path: string) => void }) {
  const parts = path ? path.split("/") : [];
  const current = useRef<HTMLButtonElement>(null);
  useEffect(() => current.current?.focus(), [path]); // the button that opened the directory no longer exists
  return (
    <nav class="backups-path" aria-label="Directory">
      {[volume, ...parts].map((name, depth) => (
        <button
          key={depth}
          ref={depth === parts.length ? current : null}
          class="backups-link"
          aria-current={depth === parts.length ? "location" : undefined}
          onClick={() => open(parts.slice(0, depth).join("/"))}
        >
          {displayName(name)}/
        </button>
      ))}
    </nav>
  );
}

/** Browses the files of a backup, and downloads a file or a directory. */
export function FilesDialog({ snapshot, target, node, onClose }: Props) {
  const [path, setPath] = useState("");
  const location = { Volume: snapshot.Volume, Target: target, At: `snapshot:${snapshot.ID}`, On: node };
  const { files, error } = useFiles(location, path);
  const download = (path: string) => runWithToast(() => downloadBackupFile(location, path), "Starting the download.");

  const nameCell = ({ Path, Type }: BackupFile) => {
    const name = Path === "." ? snapshot.Volume : displayName(Path);
    if (Type !== "dir") return <span title={name}>{name}</span>;
    return (
      <button class="backups-link" title={name} onClick={() => setPath(Path)}>
        {name}/
      </button>
    );
  };
  const downloadCell = ({ Path, Type }: BackupFile) => {
    if (Type !== "file" && Type !== "dir") return <span class="hint">{Type}</span>;
    return (
      <ActionButton class="small" aria-label={`Download ${displayName(Path)}`} onClick={() => download(Path)}>
        Download
      </ActionButton>
    );
  };
  const columns: Column<BackupFile>[] = [
    { title: "Name", sortKey: ({ Path }) => Path, cell: nameCell },
    {
      title: "Size",
      width: "76px",
      numeric: true,
      sortKey: ({ Size }) => Size,
      cell: ({ Size, Type }) => (Type === "file" ? formatBytes(Size) : ""),
    },
    {
      title: "Modified",
      width: "200px",
      minViewport: "half",
      sortKey: ({ Modified }) => toUnixSeconds(Modified),
      cell: ({ Modified }) => <AbsoluteTime time={toUnixSeconds(Modified)} />,
    },
    { title: "", width: "116px", numeric: true, cell: downloadCell },
  ];
  return (
    <Dialog title={`Files in backup ${snapshot.ID.slice(0, 8)}`} onClose={onClose} wide>
      <p>
        Taken on <AbsoluteTime time={toUnixSeconds(snapshot.Time)} />. A directory is downloaded as a tar archive.
      </p>
      <Breadcrumbs volume={snapshot.Volume} path={path} open={setPath} />
      <div class="backups-files" key={path}>
        {error && <EmptyState title="Cannot list the files">{error}</EmptyState>}
        {!error && !files && <Loading />}
        {files?.length === 0 && <EmptyState title="This directory is empty" />}
        {!!files?.length && <Table label="Files" rows={files} rowKey={({ Path }) => Path} columns={columns} />}
      </div>
      <DialogActions>
        <ActionButton disabled={!files} onClick={() => download(path)}>
          Download all
        </ActionButton>
        <button onClick={onClose}>Close</button>
      </DialogActions>
    </Dialog>
  );
}

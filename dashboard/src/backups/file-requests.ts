/** Reads a backup with the requests of `shoal volume files` and `shoal volume download`. */
import { postForJsonLines, withTicket } from "../api";
import { BACKUPS_PATH } from "./requests";

export interface BackupLocation {
  Volume: string;
  Target: string;
  At: string;
  On: string; // "" for the node that has the volume
}

export interface BackupFile {
  Path: string;
  Type: string;
  Size: number;
  Modified: string;
}

interface ListingMessage {
  Files?: BackupFile[];
  Complete?: boolean;
  error?: string;
}

/** Returns the contents of a directory, with its subdirectories first. */
export async function fetchBackupFiles(
  location: BackupLocation,
  Path: string,
  signal: AbortSignal,
): Promise<BackupFile[]> {
  const body = { ...location, Path };
  const messages = await postForJsonLines<ListingMessage>(`${BACKUPS_PATH}/files`, body, signal);
  const batches: BackupFile[][] = [];
  for await (const { Files = [], Complete, error } of messages) {
    if (error) throw new Error(error);
    batches.push(Files);
    if (Complete) return batches.flat().sort((a, b) => Number(b.Type === "dir") - Number(a.Type === "dir"));
  }
  throw new Error("The server closed the connection before the list was complete.");
}

/** Throws if the server cannot read the path. The browser would report that only as a failed download. */
async function checkReadable(location: BackupLocation, Path: string): Promise<void> {
  const controller = new AbortController();
  await postForJsonLines(`${BACKUPS_PATH}/files`, { ...location, Path }, controller.signal);
  controller.abort();
}

/** Hands the download to the browser, which streams it to disk, and marks it as failed if the transfer breaks. */
export async function downloadBackupFile(location: BackupLocation, path: string): Promise<void> {
  await checkReadable(location, path);

  const { Volume, Target, At, On } = location;
  const query = new URLSearchParams({ volume: Volume, target: Target, at: At, on: On, path });
  const anchor = document.createElement("a");
  anchor.href = (await withTicket(`${BACKUPS_PATH}/download?${query}`)).href;
  anchor.download = ""; // an error response must not replace the page
  anchor.click();
}

/** Streams events, newest first, while a page displays them. */
import { effect, signal } from "@preact/signals";
import { ApiError, streamJson } from "../api";
import { nodes, services, tasks } from "../live";
import { canCall } from "../session";
import {
  type AuditRecord,
  type DockerEvent,
  type EventRow,
  isRelevantEvent,
  rowFromEvent,
  rowFromAuditRecord,
  rowFromTask,
} from "./rows";

export const MAX_EVENTS = 5000;
const HISTORY_SECONDS = 24 * 3600; // seconds of history to load
const BATCH_WINDOW_MS = 100; // ms; batching window
const RECONNECT_DELAY_MS = 3000; // ms; reconnect delay

export class EventStream {
  readonly rows = signal<readonly EventRow[]>([]);
  readonly error = signal("");
  readonly isOpen = signal(false);
  private readonly abort = new AbortController();
  private pending: EventRow[] = [];
  private newestTime = 0;

  private readonly reportedStates = new Map<string, string>(); // last reported state of each task
  private readonly stopTaskWatch: () => void;

  constructor(private readonly audit: boolean) {
    this.stopTaskWatch = audit ? () => undefined : effect(() => this.addTaskEvents());
    if (canCall(audit ? "GET /shoal/v1/cluster/audit" : "GET /events")) void this.run();
    else this.isOpen.value = true; // all rows come from the tasks
  }

  close(): void {
    this.stopTaskWatch();
    this.abort.abort();
  }

  /** Derives events from task state, which covers all nodes. A node emits events only for its own containers. */
  private addTaskEvents(): void {
    const cutoff = Date.now() / 1000 - HISTORY_SECONDS;
    const rows: EventRow[] = [];
    for (const task of tasks.value.values()) {
      const row = task.since > cutoff && rowFromTask(task, services.peek(), nodes.peek());
      if (!row || this.reportedStates.get(task.id) === row.action) continue;
      this.reportedStates.set(task.id, row.action);
      rows.push(row);
    }
    if (rows.length) this.add(rows.sort((a, b) => a.at - b.at));
  }

  private async run(): Promise<void> {
    const timer = setInterval(() => this.flush(), BATCH_WINDOW_MS);
    while (!this.abort.signal.aborted) {
      try {
        await this.read();
        this.error.value = "The server closed the connection.";
      } catch (error) {
        this.error.value = error instanceof Error ? error.message : String(error);
        if (error instanceof ApiError && error.status >= 400 && error.status < 500) break;
      }
      await new Promise((resolve) => setTimeout(resolve, RECONNECT_DELAY_MS));
    }
    clearInterval(timer);
  }

  private async read(): Promise<void> {
    const since = this.newestTime || Date.now() / 1000 - HISTORY_SECONDS;
    const resumeTime = this.newestTime;
    const path = this.audit ? "/shoal/v1/cluster/audit" : "/events";
    const onOpen = (): void => {
      this.error.value = "";
      this.isOpen.value = true;
    };
    for await (const line of streamJson<unknown>(`${path}?since=${since.toFixed(6)}`, this.abort.signal, onOpen)) {
      if (!this.audit && !isRelevantEvent(line as DockerEvent)) continue;
      const row = this.audit ? rowFromAuditRecord(line as AuditRecord) : rowFromEvent(line as DockerEvent);
      if (row.at <= resumeTime) continue;
      this.newestTime = Math.max(this.newestTime, row.at);
      this.pending.push(row);
    }
  }

  private flush(): void {
    if (!this.pending.length) return;
    this.add(this.pending);
    this.pending = [];
  }

  /** Merges `pending`, sorted oldest first, into the list. They may predate existing entries. */
  private add(pending: readonly EventRow[]): void {
    const existing = this.rows.peek();
    const firstOlder = existing.findIndex((row) => row.at <= pending[0]!.at);
    const index = firstOlder < 0 ? existing.length : firstOlder;
    const merged = [...existing.slice(0, index), ...pending].sort((a, b) => b.at - a.at);
    this.rows.value = [...merged, ...existing.slice(index)].slice(0, MAX_EVENTS);
  }
}

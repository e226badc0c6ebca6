/** Streams events, newest first, while a page displays them. */
import { effect, signal } from "@preact/signals";
import { ApiError, lines } from "../api";
import { nodes, services, tasks } from "../live";
import { can } from "../session";
import { type AuditRecord, type DockerEvent, type Happening, isNews, ofEvent, ofRecord, ofTask } from "./happening";

export const MOST = 5000;
const BEFORE = 24 * 3600; // seconds of history to load
const TOGETHER = 100; // ms; batching window
const AGAIN = 3000; // ms; reconnect delay

export class Stream {
  readonly happened = signal<readonly Happening[]>([]);
  readonly trouble = signal("");
  private readonly stop = new AbortController();
  private news: Happening[] = [];
  private last = 0;

  private readonly told = new Map<string, string>(); // last reported state of each task
  private readonly leave: () => void;

  constructor(private readonly audit: boolean) {
    this.leave = audit ? () => undefined : effect(() => this.look());
    if (can(audit ? "GET /shoal/v1/cluster/audit" : "GET /events")) void this.run();
  }

  close(): void {
    this.leave();
    this.stop.abort();
  }

  /** Derives events from task state, which covers all nodes. A node emits events only for its own containers. */
  private look(): void {
    const first = Date.now() / 1000 - BEFORE;
    const found: Happening[] = [];
    for (const task of tasks.value.values()) {
      const one = task.since > first && ofTask(task, services.peek(), nodes.peek());
      if (!one || this.told.get(task.id) === one.action) continue;
      this.told.set(task.id, one.action);
      found.push(one);
    }
    if (found.length) this.add(found.sort((a, b) => a.at - b.at));
  }

  private async run(): Promise<void> {
    const timer = setInterval(() => this.draw(), TOGETHER);
    while (!this.stop.signal.aborted) {
      try {
        await this.read();
        this.trouble.value = "The server ended the connection.";
      } catch (error) {
        this.trouble.value = error instanceof Error ? error.message : String(error);
        if (error instanceof ApiError && error.status >= 400 && error.status < 500) break;
      }
      await new Promise((resolve) => setTimeout(resolve, AGAIN));
    }
    clearInterval(timer);
  }

  private async read(): Promise<void> {
    const since = this.last || Date.now() / 1000 - BEFORE;
    const known = this.last;
    const path = this.audit ? "/shoal/v1/cluster/audit" : "/events";
    for await (const line of lines<unknown>(`${path}?since=${since.toFixed(6)}`, this.stop.signal)) {
      if (!this.audit && !isNews(line as DockerEvent)) continue;
      const one = this.audit ? ofRecord(line as AuditRecord) : ofEvent(line as DockerEvent);
      if (one.at <= known) continue;
      this.last = Math.max(this.last, one.at);
      this.news.push(one);
    }
  }

  private draw(): void {
    if (!this.news.length) return;
    this.trouble.value = "";
    this.add(this.news);
    this.news = [];
  }

  /** Merges `news`, sorted oldest first, into the list. They may predate existing entries. */
  private add(news: readonly Happening[]): void {
    const known = this.happened.peek();
    const later = known.findIndex((one) => one.at <= news[0]!.at);
    const place = later < 0 ? known.length : later;
    const mixed = [...known.slice(0, place), ...news].sort((a, b) => b.at - a.at);
    this.happened.value = [...mixed, ...known.slice(place)].slice(0, MOST);
  }
}

/** Follows a log stream while a page displays it. */
import { signal } from "@preact/signals";
import { ApiError, chunks } from "../api";
import { MOST, kept } from "./book";
import { type Line, Lines, reader } from "./frames";

export type State = "waiting" | "live" | "ended" | { lost: string };

const TOGETHER = 100; // ms; lines within this window are rendered in one batch
const AGAIN = 3000; // ms; reconnect delay
const OVERLAP = 10; // seconds requested again on reconnect, to catch lines that arrive late
const SETTLED = 2000; // ms to wait for the first historical lines, if there are any

/**
 * Streams the log at the API path `path`, starting with the last `tail` lines of each task. When the server ends the
 * response, `ends` decides whether the log is complete or the follower reconnects.
 */
export class Follower {
  readonly lines = signal<readonly Line[]>([]);
  readonly state = signal<State>("waiting");
  private readonly stop = new AbortController();
  private readonly last = new Map<string, string>(); // timestamp of each task's newest line
  private news: Line[] = [];
  private timer: ReturnType<typeof setTimeout> | undefined;

  constructor(
    private readonly path: string,
    private readonly tail: number,
    private readonly ends: () => boolean,
  ) {
    void this.run();
  }

  close(): void {
    this.stop.abort();
    clearTimeout(this.timer);
  }

  private async run(): Promise<void> {
    while (!this.stop.signal.aborted) {
      let lost = "The server ended the connection.";
      try {
        await this.read();
        if (this.ends()) lost = "";
      } catch (error) {
        lost = error instanceof Error ? error.message : String(error);
        if (error instanceof ApiError && error.status === 404 && this.lines.peek().length) lost = ""; // the source was removed
      }
      if (this.stop.signal.aborted) return;
      this.draw();
      this.state.value = lost ? { lost } : "ended";
      if (!lost) return;
      await new Promise((resolve) => setTimeout(resolve, AGAIN));
    }
  }

  private async read(): Promise<void> {
    const known = new Map(this.last);
    const lines = new Lines();
    let frames: ReturnType<typeof reader> | undefined;
    for await (const chunk of chunks(this.address(), this.stop.signal, () => this.opened())) {
      if (!chunk.length) continue;
      frames ??= reader(chunk);
      for (const frame of frames.feed(chunk)) {
        const line = lines.add(frame);
        if (line && line.at > (known.get(line.task) ?? "")) this.add(line);
      }
    }
  }

  private address(): string {
    const query = new URLSearchParams({ follow: "1", stdout: "1", stderr: "1", timestamps: "1", details: "1" });
    const newest = [...this.last.values()].reduce((a, b) => (a > b ? a : b), "");
    if (newest) query.set("since", String(Date.parse(newest) / 1000 - OVERLAP));
    else query.set("tail", String(this.tail));
    return `${this.path}?${query}`;
  }

  private opened(): void {
    if (this.state.peek() !== "waiting") this.state.value = "live";
    else setTimeout(() => this.state.peek() === "waiting" && (this.state.value = "live"), SETTLED);
  }

  private add(line: Line): void {
    this.last.set(line.task, line.at);
    this.news.push(line);
    if (this.news.length > MOST) this.draw();
    this.timer ??= setTimeout(() => this.draw(), TOGETHER);
  }

  private draw(): void {
    clearTimeout(this.timer);
    this.timer = undefined;
    const arrived = this.news;
    this.news = [];
    if (arrived.length && this.state.peek() === "waiting") this.state.value = "live";
    this.lines.value = kept(this.lines.value, arrived);
  }
}

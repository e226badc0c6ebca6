/** Follows a log stream while a page displays it. */
import { signal } from "@preact/signals";
import { ApiError, streamBytes } from "../api";
import { MAX_LOG_LINES, appendLines } from "./buffer";
import { type LogLine, LineAssembler, createParser } from "./frames";

export type FollowerState = "waiting" | "live" | "ended" | { lost: string };

const BATCH_WINDOW_MS = 100; // ms; lines within this window are rendered in one batch
const RECONNECT_DELAY_MS = 3000; // ms; reconnect delay
const OVERLAP_SECONDS = 10; // seconds requested again on reconnect, to catch lines that arrive late
const HISTORY_WAIT_MS = 2000; // ms to wait for the first historical lines, if there are any

/**
 * Streams the log at the API path `path`, starting with the last `tail` lines of each task. When the server ends the
 * response, `isComplete` decides whether the log is complete or the follower reconnects. `parameters` extend or override the query.
 */
export class LogFollower {
  readonly lines = signal<readonly LogLine[]>([]);
  readonly state = signal<FollowerState>("waiting");
  private readonly abort = new AbortController();
  private readonly newestByTask = new Map<string, string>(); // timestamp of each task's newest line
  private pending: LogLine[] = [];
  private timer: ReturnType<typeof setTimeout> | undefined;

  constructor(
    private readonly path: string,
    private readonly tail: number,
    private readonly isComplete: () => boolean,
    private readonly parameters: Record<string, string> = {},
    private readonly accepts: (line: LogLine) => boolean = () => true,
  ) {
    void this.run();
  }

  close(): void {
    this.abort.abort();
    clearTimeout(this.timer);
  }

  private async run(): Promise<void> {
    while (!this.abort.signal.aborted) {
      let failure = "The server closed the connection.";
      try {
        await this.read();
        if (this.isComplete()) failure = "";
      } catch (error) {
        failure = error instanceof Error ? error.message : String(error);
        if (error instanceof ApiError && error.status === 404 && this.lines.peek().length) failure = ""; // the source was removed
      }
      if (this.abort.signal.aborted) return;
      this.flush();
      this.state.value = failure ? { lost: failure } : "ended";
      if (!failure) return;
      await new Promise((resolve) => setTimeout(resolve, RECONNECT_DELAY_MS));
    }
  }

  private async read(): Promise<void> {
    const resumeTimes = new Map(this.newestByTask);
    const assembler = new LineAssembler();
    let parser: ReturnType<typeof createParser> | undefined;
    for await (const chunk of streamBytes(this.url(), this.abort.signal, () => this.onOpen())) {
      if (!chunk.length) continue;
      parser ??= createParser(chunk);
      for (const frame of parser.feed(chunk)) {
        const line = assembler.add(frame);
        if (line && this.accepts(line) && line.at > (resumeTimes.get(line.task) ?? "")) this.add(line);
      }
    }
  }

  private url(): string {
    const format = { stdout: "1", stderr: "1", timestamps: "1", details: "1" };
    const query = new URLSearchParams({ follow: "1", ...format, ...this.parameters });
    const newest = [...this.newestByTask.values()].reduce((a, b) => (a > b ? a : b), "");
    if (newest) query.set("since", String(Date.parse(newest) / 1000 - OVERLAP_SECONDS));
    else query.set("tail", String(this.tail));
    return `${this.path}?${query}`;
  }

  private onOpen(): void {
    if (this.state.peek() !== "waiting") this.state.value = "live";
    else setTimeout(() => this.state.peek() === "waiting" && (this.state.value = "live"), HISTORY_WAIT_MS);
  }

  private add(line: LogLine): void {
    this.newestByTask.set(line.task, line.at);
    this.pending.push(line);
    if (this.pending.length > MAX_LOG_LINES) this.flush();
    this.timer ??= setTimeout(() => this.flush(), BATCH_WINDOW_MS);
  }

  private flush(): void {
    clearTimeout(this.timer);
    this.timer = undefined;
    const arrived = this.pending;
    this.pending = [];
    if (arrived.length && this.state.peek() === "waiting") this.state.value = "live";
    this.lines.value = appendLines(this.lines.value, arrived);
  }
}

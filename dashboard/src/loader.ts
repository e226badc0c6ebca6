/**
 * Keeps a response current, for everything that the watch stream does not carry itself.
 *
 * 1. A loader repeats its request after each change of the cluster, each keepalive and each reconnection.
 * 2. It retries with exponential backoff if the server is unreachable or fails. A rejection waits for the next change.
 * 3. Its automatic requests do not overlap, leave the server mostly idle, and wait while the tab is hidden.
 * 4. A response never replaces that of a later request.
 */
import { signal } from "@preact/signals";
import { ApiError, isRejection } from "./api";

const MIN_PAUSE_MS = 500;
const MAX_PAUSE_MS = 30_000;
const PAUSE_FACTOR = 4; // a pause is this many times as long as the last successful request
const MIN_BACKOFF_MS = 1000;
const MAX_BACKOFF_MS = 15_000;

const changeCount = signal(0);

/** Reports that the cluster has changed, or may have. */
export function reportClusterChange(): void {
  changeCount.value = changeCount.peek() + 1;
}

export interface LoaderOptions<T> {
  load: (stop: AbortSignal) => Promise<T>;
  onData: (data: T) => void;
  onError: (error: Error) => void;
  /** Keeps the first result. For what the user edits or confirms, and for requests that are expensive or audited. */
  isSnapshot?: boolean | undefined;
  /** Never repeats a request that the server has answered with an error. For logins elsewhere, which can get a node banned. */
  isFailureFinal?: boolean | undefined;
}

const hasNoResponse = (error: unknown): boolean => error instanceof ApiError && error.status === 0;

/** An error in place of the data would close the dialog that the user is filling in, so it waits until that is closed. */
function canWaitForRetry(error: unknown): boolean {
  if (hasNoResponse(error)) return true; // the connection banner reports it
  return !isRejection(error) && document.querySelector("dialog[open]") !== null;
}

export class Loader<T> {
  private sentCount = 0;
  private newestAnswered = 0;
  private pendingCount = 0;
  private hasData = false;
  private needsRetry = false;
  private isStale = false;
  private pausedUntil = 0;
  private backoffMs = MIN_BACKOFF_MS;
  private pauseTimer: ReturnType<typeof setTimeout> | undefined;
  private retryTimer: ReturnType<typeof setTimeout> | undefined;

  /** Loads immediately, and then until `stop` aborts. */
  constructor(
    private readonly options: LoaderOptions<T>,
    private readonly stop: AbortSignal,
  ) {
    const unsubscribe = changeCount.subscribe(() => this.followChange());
    document.addEventListener("visibilitychange", () => this.schedule(), { signal: stop });
    stop.addEventListener("abort", () => {
      unsubscribe();
      clearTimeout(this.pauseTimer);
      clearTimeout(this.retryTimer);
    });
    void this.reload();
  }

  /** Loads immediately, as after an action of the user. */
  reload(): Promise<void> {
    return this.send(false);
  }

  /** Loads as soon as the third rule allows. */
  invalidate(): void {
    this.isStale = true;
    this.schedule();
  }

  private followChange(): void {
    const hasStarted = this.sentCount > 0; // `subscribe` also calls it immediately
    if (hasStarted && (this.needsRetry || !this.options.isSnapshot)) this.invalidate();
  }

  private schedule(): void {
    clearTimeout(this.pauseTimer);
    if (!this.isStale || this.pendingCount > 0 || document.hidden || this.stop.aborted) return;
    this.pauseTimer = setTimeout(() => void this.send(true), this.pausedUntil - performance.now());
  }

  private async send(isAutomatic: boolean): Promise<void> {
    if (this.stop.aborted) return;
    clearTimeout(this.pauseTimer);
    clearTimeout(this.retryTimer);
    this.isStale = false;

    const number = ++this.sentCount;
    const startedAt = performance.now();
    let pauseMs = MIN_PAUSE_MS;
    const request = new AbortController(); // listeners would accumulate on `stop`
    const abort = (): void => request.abort();
    this.stop.addEventListener("abort", abort);
    this.pendingCount++;
    try {
      const data = await this.options.load(request.signal);
      pauseMs = Math.min(Math.max(PAUSE_FACTOR * (performance.now() - startedAt), MIN_PAUSE_MS), MAX_PAUSE_MS);
      if (this.claimResult(number)) this.acceptData(data);
    } catch (error) {
      if (this.claimResult(number)) this.acceptError(error, isAutomatic);
    } finally {
      this.stop.removeEventListener("abort", abort);
      this.pendingCount--;
      this.pausedUntil = performance.now() + pauseMs;
      this.schedule();
    }
  }

  private claimResult(number: number): boolean {
    if (this.stop.aborted || number < this.newestAnswered) return false;
    this.newestAnswered = number;
    return true;
  }

  private acceptData(data: T): void {
    this.hasData = true;
    this.needsRetry = false;
    this.backoffMs = MIN_BACKOFF_MS;
    clearTimeout(this.retryTimer);
    this.options.onData(data);
  }

  private acceptError(error: unknown, isAutomatic: boolean): void {
    this.needsRetry = hasNoResponse(error) || !this.options.isFailureFinal;
    if (this.needsRetry && !isRejection(error)) {
      clearTimeout(this.retryTimer);
      this.retryTimer = setTimeout(() => this.invalidate(), this.backoffMs);
      this.backoffMs = Math.min(this.backoffMs * 2, MAX_BACKOFF_MS);
    }

    if (isAutomatic && this.hasData && canWaitForRetry(error)) return;
    this.options.onError(error instanceof Error ? error : new Error(String(error)));
  }
}

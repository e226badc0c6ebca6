/**
 * Ends all open requests once the server has gone silent. A host without power closes no connection, so a browser would
 * wait for minutes. Only the cluster's watch stream has keepalives, so it decides for the others.
 */
let silence = new AbortController();

/** Returns a signal that aborts when the server next goes silent. */
export const nextSilence = (): AbortSignal => silence.signal;

export function reportSilence(): void {
  const reported = silence;
  silence = new AbortController();
  reported.abort();
}

/** Rejects once `signal` aborts, without stopping the work behind `promise`. */
export function rejectOnAbort<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  return new Promise((resolve, reject) => {
    const onAbort = (): void => reject(signal.reason);
    signal.addEventListener("abort", onAbort);
    promise.then(resolve, reject).finally(() => signal.removeEventListener("abort", onAbort));
  });
}

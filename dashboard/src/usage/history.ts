/** Stores the last few minutes of task and node usage in fixed-size buffers. Performs no I/O. */

export interface UsageLine {
  at: number; // Unix seconds
  tasks: Record<string, number[]>; // cpu in cores, memory in bytes, network and disk in bytes/s
  nodes: Record<string, number[]>; // cpu in cores, memory in bytes
  /** Per service: responses per second for 1xx to 5xx, failed requests per second, and response time in seconds. */
  web?: Record<string, [statuses: number[], failed: number, seconds: number]>;
}

export const POINTS = 60;
const FIGURES = 4;

/** Holds a ring buffer of `POINTS` samples for each ID. Missing values are NaN. */
class Rings {
  private rings = new Map<string, Float32Array>();

  write(place: number, told: Record<string, number[]>): void {
    for (const [id, ring] of this.rings) {
      ring.fill(NaN, place * FIGURES, (place + 1) * FIGURES);
      if (!(id in told) && ring.every(Number.isNaN)) this.rings.delete(id);
    }
    for (const id in told) {
      let ring = this.rings.get(id);
      if (!ring) this.rings.set(id, (ring = new Float32Array(POINTS * FIGURES).fill(NaN)));
      ring.set(told[id]!.slice(0, FIGURES), place * FIGURES);
    }
  }

  get(id: string): Float32Array | undefined {
    return this.rings.get(id);
  }
}

export type Figure = 0 | 1 | 2 | 3;
export const [CPU, MEMORY, NETWORK, DISK] = [0, 1, 2, 3] as const;

export const [REQUESTS, REFUSED, FAILED, WAIT] = [0, 1, 2, 3] as const; // metric indexes for `web`
type Kind = "tasks" | "nodes" | "web";

/**
 * Converts web samples to total requests, 4xx, 5xx (including requests that no task answered) and response time, which
 * is NaN if there were no requests.
 */
function answered(told: NonNullable<UsageLine["web"]>): Record<string, number[]> {
  return Object.fromEntries(
    Object.entries(told).map(([service, [statuses, failed, seconds]]) => {
      const all = statuses.reduce((sum, count) => sum + count, 0);
      return [service, [all, statuses[3]!, statuses[4]! + failed, all ? seconds : NaN]];
    }),
  );
}

export class History {
  readonly tasks = new Rings();
  readonly nodes = new Rings();
  readonly web = new Rings(); // keyed by service name
  private told = 0; // samples received
  private times: number[] = [];

  add(line: UsageLine): void {
    const place = this.told++ % POINTS;
    this.times[place] = line.at;
    this.tasks.write(place, line.tasks);
    this.nodes.write(place, line.nodes);
    this.web.write(place, answered(line.web ?? {}));
  }

  /** Returns `POINTS` sums of one metric over `ids`, newest last. A sum is null if no ID reported a value. */
  sums(kind: Kind, ids: Iterable<string>, figure: Figure): { at: number; value: number | null }[] {
    const values = new Float64Array(POINTS);
    const known = new Uint8Array(POINTS);
    for (const id of ids) {
      const ring = this[kind].get(id);
      if (!ring) continue;
      for (let place = 0; place < POINTS; place++) {
        const value = ring[place * FIGURES + figure]!;
        if (Number.isNaN(value)) continue;
        values[place]! += value;
        known[place] = 1;
      }
    }
    return Array.from(values, (_, index) => {
      const place = (this.told + index) % POINTS; // oldest first
      return { at: this.times[place] ?? 0, value: known[place] ? values[place]! : null };
    });
  }

  /** Returns the latest value, or null if it is missing. */
  last(kind: Kind, id: string, figure: Figure): number | null {
    const value = this.told ? this[kind].get(id)?.[((this.told - 1) % POINTS) * FIGURES + figure] : undefined;
    return value === undefined || Number.isNaN(value) ? null : value;
  }

  /** Returns a service's mean requests per second over the stored history, or null if there is no data. */
  mean(service: string): number | null {
    const known = this.sums("web", [service], REQUESTS).flatMap(({ value }) => value ?? []);
    return known.length ? known.reduce((sum, value) => sum + value, 0) / known.length : null;
  }
}

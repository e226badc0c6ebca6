/** Discards what the page has loaded once the user may no longer see it: the session has ended, or a permission is lost. */
import { type Signal, batch, signal } from "@preact/signals";

/** The page's components and streams start from scratch whenever this changes. */
export const accessGeneration = signal(0);

const discarders: (() => void)[] = [];

/** Registers the cleanup of state that outlives the components. */
export function onAccessLost(discard: () => void): void {
  discarders.push(discard);
}

/** Returns a module-level signal that returns to `initial` when access is lost. */
export function accessScopedSignal<T>(initial: T): Signal<T> {
  const scoped = signal(initial);
  onAccessLost(() => (scoped.value = initial));
  return scoped;
}

export function discardLoadedData(): void {
  batch(() => {
    for (const discard of discarders) discard();
    accessGeneration.value++;
  });
}

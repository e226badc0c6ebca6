/** Remembers, across reloads, the targets whose keys the user has yet to save. Only their names are stored. */
import { signal } from "@preact/signals";

const STORAGE_PREFIX = "shoal.unsaved-key.";

function readNames(): string[] {
  try {
    const entries = Object.keys(localStorage).filter((entry) => entry.startsWith(STORAGE_PREFIX));
    return entries.map((entry) => entry.slice(STORAGE_PREFIX.length));
  } catch {
    return []; // storage is disabled
  }
}

export const targetsWithUnsavedKey = signal(readNames());

export function setKeyUnsaved(name: string, isUnsaved: boolean): void {
  const others = targetsWithUnsavedKey.value.filter((other) => other !== name);
  targetsWithUnsavedKey.value = isUnsaved ? [...others, name] : others;
  try {
    if (isUnsaved) localStorage.setItem(STORAGE_PREFIX + name, "1");
    else localStorage.removeItem(STORAGE_PREFIX + name);
  } catch {
    // Storage is disabled: the reminder lasts until the page is reloaded.
  }
}

import { type ReadonlySignal, signal } from "@preact/signals";

function watchMediaQuery(query: string): ReadonlySignal<boolean> {
  const list = matchMedia(query);
  const result = signal(list.matches);
  list.addEventListener("change", ({ matches }) => (result.value = matches));
  return result;
}

/** Whether the window is as narrow as a phone. The width must match the media queries in the stylesheets. */
export const isNarrow = watchMediaQuery("(max-width: 760px)");

/** Whether the window is wider than half of a laptop screen. */
export const isWide = watchMediaQuery("(width > 1100px)");

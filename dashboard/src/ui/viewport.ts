import { signal } from "@preact/signals";

const narrowQuery = matchMedia("(max-width: 760px)"); // must match the media queries in the stylesheets

/** Whether the window is as narrow as a phone. */
export const isNarrow = signal(narrowQuery.matches);
narrowQuery.addEventListener("change", ({ matches }) => (isNarrow.value = matches));

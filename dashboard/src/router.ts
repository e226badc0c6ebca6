/** A router based on the URL fragment. Links are plain `<a href={pageUrl(...)}>` elements. */
import { computed, signal } from "@preact/signals";
import { parseLocation } from "./url";

export { pageUrl } from "./url";

export interface PageProps {
  /** The path segments after the page name: `["ID"]` for `#/services/ID`. */
  segments: string[];
  query: URLSearchParams;
}

const fragment = signal(location.hash);
/** Gets a new value whenever the user follows a link or goes back, but not for `replaceUrl`. */
export const visitedUrl = signal({ hash: location.hash });
const scrollPositions = new Map<string, number>(); // scroll positions, by URL fragment
addEventListener("hashchange", () => {
  scrollPositions.set(fragment.value, scrollY); // save now: scroll events fire a frame late, possibly after the URL has changed
  fragment.value = location.hash;
  visitedUrl.value = { hash: location.hash };
});

export const currentLocation = computed(() => parseLocation(fragment.value));

export function navigate(to: string): void {
  location.hash = to;
}

history.scrollRestoration = "manual"; // the browser would restore the position before the page is rendered

/**
 * Scrolls to the top of a newly opened page, or restores the position after history navigation. Call it before paint.
 */
export function restoreScroll(): void {
  const isRevisit: unknown = history.state;
  scrollTo(0, isRevisit ? (scrollPositions.get(location.hash) ?? 0) : 0);
  history.replaceState(true, "");
}

/** Changes the URL without adding a history entry. Used for searches and filters. */
export function replaceUrl(to: string): void {
  history.replaceState(true, "", to);
  fragment.value = location.hash;
}

/** A router based on the URL fragment. Links are plain `<a href={link(...)}>` elements. */
import { computed, signal } from "@preact/signals";
import { parse } from "./address";

export { link } from "./address";

const fragment = signal(location.hash);
const seen = new Map<string, number>(); // scroll positions, by URL fragment
addEventListener("hashchange", () => {
  seen.set(fragment.value, scrollY); // save now: scroll events fire a frame late, possibly after the URL has changed
  fragment.value = location.hash;
});

export const place = computed(() => parse(fragment.value));

export function go(to: string): void {
  location.hash = to;
}

history.scrollRestoration = "manual"; // the browser would restore the position before the page is rendered

/**
 * Scrolls to the top of a newly opened page, or restores the position after history navigation. Call it before paint.
 */
export function settle(): void {
  const back: unknown = history.state;
  scrollTo(0, back ? (seen.get(location.hash) ?? 0) : 0);
  history.replaceState(true, "");
}

/** Changes the URL without adding a history entry. Used for searches and filters. */
export function replace(to: string): void {
  history.replaceState(true, "", to);
  fragment.value = location.hash;
}

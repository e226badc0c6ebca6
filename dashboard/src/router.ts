/** Where the user is, by the address's fragment. Links are plain `<a href={link(...)}>`. */
import { computed, signal } from "@preact/signals";
import { parse } from "./address";

export { link } from "./address";

const fragment = signal(location.hash);
const seen = new Map<string, number>(); // how far one had read, by address
addEventListener("hashchange", () => {
  seen.set(fragment.value, scrollY); // now: events of scrolling come a frame late, when the address may be another
  fragment.value = location.hash;
});

export const place = computed(() => parse(fragment.value));

export function go(to: string): void {
  location.hash = to;
}

history.scrollRestoration = "manual"; // the browser would do it before the page is drawn

/** To the top of a page that one comes to, and to where one was by the browser's way back. Before it is painted. */
export function settle(): void {
  const back: unknown = history.state;
  scrollTo(0, back ? (seen.get(location.hash) ?? 0) : 0);
  history.replaceState(true, "");
}

/** Changes the address without a step in the browser's history: for searches and filters. */
export function replace(to: string): void {
  history.replaceState(true, "", to);
  fragment.value = location.hash;
}

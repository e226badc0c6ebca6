import { link, place, replace } from "../router";

/** Returns the page's search text from the URL, in lowercase. */
export const sought = (): string => (place.value.query.get("q") ?? "").trim().toLowerCase();

/** Returns whether every word of `search` occurs in at least one of `texts`. */
export function matches(search: string, ...texts: string[]): boolean {
  if (!search) return true;
  const all = texts.join("\n").toLowerCase();
  return search.split(/\s+/).every((word) => all.includes(word));
}

/** Sets a query parameter in the URL, or removes it if `value` is empty. */
export function refine(name: string, value: string): void {
  const { page, rest, query } = place.peek();
  const kept = Object.fromEntries([...query].filter(([key]) => key !== name));
  const wanted = value ? { ...kept, [name]: value } : kept;
  replace(Object.keys(wanted).length ? link(page, ...rest, wanted) : link(page, ...rest));
}

/** Renders the search field for a page's list. */
export function Filter({ label }: { label: string }) {
  return (
    <input
      class="filter"
      type="search"
      aria-label={label}
      placeholder={`${label}  /`}
      value={place.value.query.get("q") ?? ""}
      onInput={(event) => refine("q", event.currentTarget.value)}
    />
  );
}

import { pageUrl, currentLocation, replaceUrl } from "../router";

/** Returns the page's search text from the URL, in lowercase. */
export const searchText = (): string => (currentLocation.value.query.get("q") ?? "").trim().toLowerCase();

/** Returns whether every word of `search` occurs in at least one of `texts`. */
export function matchesSearch(search: string, ...texts: string[]): boolean {
  if (!search) return true;
  const haystack = texts.join("\n").toLowerCase();
  return search.split(/\s+/).every((label) => haystack.includes(label));
}

/** Sets a query parameter in the URL, or removes it if `value` is empty. */
export function setQueryParam(name: string, value: string): void {
  const { page, segments, query } = currentLocation.peek();
  const otherParams = Object.fromEntries([...query].filter(([key]) => key !== name));
  const params = value ? { ...otherParams, [name]: value } : otherParams;
  replaceUrl(Object.keys(params).length ? pageUrl(page, ...segments, params) : pageUrl(page, ...segments));
}

/** Renders the search field for a page's list. */
export function SearchField({ label }: { label: string }) {
  return (
    <input
      class="filter"
      type="search"
      aria-label={label}
      placeholder={`${label}  /`}
      value={currentLocation.value.query.get("q") ?? ""}
      onInput={(event) => setQueryParam("q", event.currentTarget.value)}
    />
  );
}

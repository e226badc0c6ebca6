/** Pure functions that parse and build page URLs such as `#/services/ID?tab=tasks`. */

export interface PageLocation {
  page: string; // "" is the overview
  segments: string[]; // remaining path segments, decoded
  query: URLSearchParams;
}

function decodeSegment(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

export function parseLocation(hash: string): PageLocation {
  const [path = "", query = ""] = hash.replace(/^#?\/?/, "").split(/\?(.*)/s);
  const [page = "", ...segments] = path.split("/").map(decodeSegment);
  return { page, segments: segments.filter(Boolean), query: new URLSearchParams(query) };
}

/** Builds a page URL: `pageUrl("services", id)`, `pageUrl("logs", {task: id})`. */
export function pageUrl(...parts: (string | Record<string, string>)[]): string {
  const path = parts.filter((part) => typeof part === "string").map(encodeURIComponent);
  const query = parts.filter((part) => typeof part !== "string").map((part) => new URLSearchParams(part).toString());
  return `#/${path.join("/")}${query.length ? `?${query.join("&")}` : ""}`;
}

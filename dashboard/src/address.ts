/** Pure functions that parse and build page URLs such as `#/services/ID?tab=tasks`. */

export interface Place {
  page: string; // "" is the overview
  rest: string[]; // remaining path segments, decoded
  query: URLSearchParams;
}

function decoded(part: string): string {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

export function parse(hash: string): Place {
  const [path = "", query = ""] = hash.replace(/^#?\/?/, "").split(/\?(.*)/s);
  const [page = "", ...rest] = path.split("/").map(decoded);
  return { page, rest: rest.filter(Boolean), query: new URLSearchParams(query) };
}

/** Builds a page URL: `link("services", id)`, `link("logs", {task: id})`. */
export function link(...parts: (string | Record<string, string>)[]): string {
  const path = parts.filter((part) => typeof part === "string").map(encodeURIComponent);
  const query = parts.filter((part) => typeof part !== "string").map((part) => new URLSearchParams(part).toString());
  return `#/${path.join("/")}${query.length ? `?${query.join("&")}` : ""}`;
}

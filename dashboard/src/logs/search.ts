/** Text search in log lines. */
import { type Piece, pieces } from "./ansi";
import type { Line } from "./frames";

/** Returns a case-insensitive pattern for the literal `text`, or null if it is empty. */
export function pattern(text: string): RegExp | null {
  return text ? new RegExp(text.replace(/[\\^$.*+?()[\]{}|/]/g, "\\$&"), "gi") : null;
}

const answers = new WeakMap<Line, [RegExp, boolean]>(); // caches each line's match result

export function matches(line: Line, wanted: RegExp): boolean {
  const known = answers.get(line);
  if (known?.[0] === wanted) return known[1];
  wanted.lastIndex = 0;
  const found = wanted.test(line.plain);
  answers.set(line, [wanted, found]);
  return found;
}

export interface Part extends Piece {
  hit: boolean;
}

/** Splits the line's styled pieces at match boundaries. */
export function parts(line: Line, wanted: RegExp | null): Part[] {
  const hits = wanted ? [...line.plain.matchAll(wanted)].map((hit) => [hit.index, hit.index + hit[0].length]) : [];
  const found: Part[] = [];
  let at = 0; // offset in the whole line
  for (const { text, look } of pieces(line.text)) {
    const end = at + text.length;
    const edges = hits.flat().filter((edge) => edge > at && edge < end);
    let from = at;
    for (const to of [...edges, end]) {
      const hit = hits.some(([begin, over]) => begin! <= from && over! >= to);
      found.push({ text: text.slice(from - at, to - at), look, hit });
      from = to;
    }
    at = end;
  }
  return found;
}

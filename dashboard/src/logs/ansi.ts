/** Converts terminal output with ANSI escape sequences to styled text. The output is never treated as markup. */

export interface Piece {
  text: string;
  look: string; // classes from logs.css, such as "ink-1 bold"
}

// Matches CSI sequences (those ending in m set the style), OSC and other control strings, and all other escapes.
// eslint-disable-next-line no-control-regex
const SEQUENCE =
  /\x1b(?:\[([0-9;:]*)[0-?]*[ -/]*([@-~])|\][^\x07\x1b]*(?:\x07|\x1b\\)|[PX^_][^\x1b]*\x1b\\|[ -/]*[0-~])/g;
const HIDDEN = /(?![\t\u00ad\u200c\u200d])[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu; // except those that many scripts and emoji need

/** Replaces invisible and bidirectional control characters with escapes such as `\x07` and `\u202e`. */
export function visible(text: string): string {
  return text.replace(HIDDEN, (char) => {
    const code = char.codePointAt(0)!;
    return code < 256 ? `\\x${code.toString(16).padStart(2, "0")}` : `\\u${code.toString(16).padStart(4, "0")}`;
  });
}

/** Returns a line's unstyled text, which equals the concatenation of its `pieces`. */
export function plain(text: string): string {
  return visible(text.replace(SEQUENCE, ""));
}

/** Splits a line into styled pieces. */
export function pieces(text: string): Piece[] {
  const found: Piece[] = [];
  const state = new Look();
  let end = 0;
  const add = (until: number): void => {
    if (until > end) found.push({ text: visible(text.slice(end, until)), look: state.classes() });
  };
  for (const match of text.matchAll(SEQUENCE)) {
    add(match.index);
    end = match.index + match[0].length;
    if (match[2] === "m") state.apply(match[1] ?? "");
  }
  add(text.length);
  return found;
}

const STYLES: Record<number, string> = {
  1: "bold",
  2: "dim",
  3: "italic",
  4: "underline",
  7: "inverse",
  9: "strike",
  9901: "field", // a JSON log field, marked by levels.ts
};
const ENDS: Record<number, string[]> = {
  9902: ["field"],
  22: ["bold", "dim"],
  23: ["italic"],
  24: ["underline"],
  27: ["inverse"],
  29: ["strike"],
};

class Look {
  private ink = "";
  private ground = "";
  private readonly styles = new Set<string>();

  classes(): string {
    return [this.ink, this.ground, ...this.styles].filter(Boolean).join(" ");
  }

  /** Applies SGR parameters such as "1;31" or "38;5;196". */
  apply(codes: string): void {
    const numbers = codes.split(/[;:]/).map(Number);
    for (let i = 0; i < numbers.length; i++) {
      const code = numbers[i]!;
      if (code === 0) {
        this.ink = this.ground = "";
        this.styles.clear();
      } else if (STYLES[code]) this.styles.add(STYLES[code]);
      else if (ENDS[code]) for (const style of ENDS[code]) this.styles.delete(style);
      else if (code === 38 || code === 48) {
        const long = numbers[i + 1] === 2;
        const colour = long ? nearest(numbers.slice(i + 2, i + 5)) : indexed(numbers[i + 2] ?? 0);
        if (code === 38) this.ink = `ink-${colour}`;
        else this.ground = `ground-${colour}`;
        i += long ? 4 : 2;
      } else if (code === 39) this.ink = "";
      else if (code === 49) this.ground = "";
      else if ((code >= 30 && code < 38) || (code >= 90 && code < 98)) this.ink = `ink-${code % 10}`;
      else if ((code >= 40 && code < 48) || (code >= 100 && code < 108)) this.ground = `ground-${code % 10}`;
    }
  }
}

/** Maps a 256-color index to one of the eight colors that the light and dark themes define. */
function indexed(colour: number): number {
  if (colour < 16) return colour % 8;
  if (colour > 231) return colour > 243 ? 7 : 0;
  const part = colour - 16;
  return nearest([Math.floor(part / 36) * 51, (Math.floor(part / 6) % 6) * 51, (part % 6) * 51]);
}

function nearest([red = 0, green = 0, blue = 0]: number[]): number {
  const middle = (Math.max(red, green, blue) + Math.min(red, green, blue)) / 2;
  return Number(red > middle) + 2 * Number(green > middle) + 4 * Number(blue > middle);
}

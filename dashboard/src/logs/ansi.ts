/** Converts terminal output with ANSI escape sequences to styled text. The output is never treated as markup. */

export interface StyledText {
  text: string;
  classes: string; // classes from logs.css, such as "fg-1 bold"
}

// Matches CSI sequences (those ending in m set the style), OSC and other control strings, and all other escapes.
// eslint-disable-next-line no-control-regex
const ESCAPE_SEQUENCE =
  /\x1b(?:\[([0-9;:]*)[0-?]*[ -/]*([@-~])|\][^\x07\x1b]*(?:\x07|\x1b\\)|[PX^_][^\x1b]*\x1b\\|[ -/]*[0-~])/g;
const INVISIBLE_CHARACTER = /(?![\t\u00ad\u200c\u200d])[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu; // except those that many scripts and emoji need

/** Replaces invisible and bidirectional control characters with escapes such as `\x07` and `\u202e`. */
export function escapeInvisible(text: string): string {
  return text.replace(INVISIBLE_CHARACTER, (char) => {
    const code = char.codePointAt(0)!;
    return code < 256 ? `\\x${code.toString(16).padStart(2, "0")}` : `\\u${code.toString(16).padStart(4, "0")}`;
  });
}

/** Returns a line's unstyled text, which equals the concatenation of its `parseAnsi`. */
export function stripAnsi(text: string): string {
  return escapeInvisible(text.replace(ESCAPE_SEQUENCE, ""));
}

/** Splits a line into styled pieces. */
export function parseAnsi(text: string): StyledText[] {
  const pieces: StyledText[] = [];
  const state = new TextStyle();
  let end = 0;
  const add = (until: number): void => {
    if (until > end) pieces.push({ text: escapeInvisible(text.slice(end, until)), classes: state.classes() });
  };
  for (const match of text.matchAll(ESCAPE_SEQUENCE)) {
    add(match.index);
    end = match.index + match[0].length;
    if (match[2] === "m") state.apply(match[1] ?? "");
  }
  add(text.length);
  return pieces;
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
const STYLE_RESETS: Record<number, string[]> = {
  9902: ["field"],
  22: ["bold", "dim"],
  23: ["italic"],
  24: ["underline"],
  27: ["inverse"],
  29: ["strike"],
};

class TextStyle {
  private foreground = "";
  private background = "";
  private readonly styles = new Set<string>();

  classes(): string {
    return [this.foreground, this.background, ...this.styles].filter(Boolean).join(" ");
  }

  /** Applies SGR parameters such as "1;31" or "38;5;196". */
  apply(codes: string): void {
    const numbers = codes.split(/[;:]/).map(Number);
    for (let i = 0; i < numbers.length; i++) {
      const code = numbers[i]!;
      if (code === 0) {
        this.foreground = this.background = "";
        this.styles.clear();
      } else if (STYLES[code]) this.styles.add(STYLES[code]);
      else if (STYLE_RESETS[code]) for (const style of STYLE_RESETS[code]) this.styles.delete(style);
      else if (code === 38 || code === 48) {
        const isRgb = numbers[i + 1] === 2;
        const color = isRgb ? nearestColor(numbers.slice(i + 2, i + 5)) : colorFromIndex(numbers[i + 2] ?? 0);
        if (code === 38) this.foreground = `fg-${color}`;
        else this.background = `bg-${color}`;
        i += isRgb ? 4 : 2;
      } else if (code === 39) this.foreground = "";
      else if (code === 49) this.background = "";
      else if ((code >= 30 && code < 38) || (code >= 90 && code < 98)) this.foreground = `fg-${code % 10}`;
      else if ((code >= 40 && code < 48) || (code >= 100 && code < 108)) this.background = `bg-${code % 10}`;
    }
  }
}

/** Maps a 256-color index to one of the eight colors that the light and dark themes define. */
function colorFromIndex(color: number): number {
  if (color < 16) return color % 8;
  if (color > 231) return color > 243 ? 7 : 0;
  const part = color - 16;
  return nearestColor([Math.floor(part / 36) * 51, (Math.floor(part / 6) % 6) * 51, (part % 6) * 51]);
}

function nearestColor([red = 0, green = 0, blue = 0]: number[]): number {
  const middle = (Math.max(red, green, blue) + Math.min(red, green, blue)) / 2;
  return Number(red > middle) + 2 * Number(green > middle) + 4 * Number(blue > middle);
}

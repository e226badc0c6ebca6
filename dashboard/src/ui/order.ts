import type { Tone } from "./status";

/** Compares names in natural order: `web2` before `web10`. */
export const compareNames = new Intl.Collator(undefined, { numeric: true }).compare;

/** Sort order of tones, most severe first. */
export const TONE_RANK: Record<Tone, number> = { bad: 0, warn: 1, busy: 2, good: 3, off: 4 };

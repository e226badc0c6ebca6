const SIZES = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** Formats a byte count as `23.5 GiB`. */
export function size(bytes: number): string {
  let unit = 0;
  while (bytes >= 1000 && unit < SIZES.length - 1) {
    bytes /= 1024;
    unit++;
  }
  return `${unit && bytes < 100 ? Math.round(bytes * 10) / 10 : Math.round(bytes)} ${SIZES[unit]}`;
}

/** Formats a count with its noun: `1 task`, `2 tasks`, `1,200 tasks`. */
export function count(number: number, one: string, many = `${one}s`): string {
  return `${number.toLocaleString("en")} ${number === 1 ? one : many}`;
}

const SIZE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** Formats a byte count as `23.5 GiB`. */
export function formatBytes(bytes: number): string {
  let unit = 0;
  while (bytes >= 1000 && unit < SIZE_UNITS.length - 1) {
    bytes /= 1024;
    unit++;
  }
  return `${unit && bytes < 100 ? Math.round(bytes * 10) / 10 : Math.round(bytes)} ${SIZE_UNITS[unit]}`;
}

/** Formats a count with its noun: `1 task`, `2 tasks`, `1,200 tasks`. */
export function formatCount(number: number, singular: string, plural = `${singular}s`): string {
  return `${number.toLocaleString("en")} ${number === 1 ? singular : plural}`;
}

/** Renders usage of a limited resource as a thin bar. `value` is null while unknown. */
export function Meter({
  label,
  value,
  capacity,
  text,
}: {
  label: string;
  value: number | null;
  capacity: number;
  text: string;
}) {
  const share = value === null || !capacity ? 0 : Math.min(value / capacity, 1);
  return (
    <span class="meter" role="img" aria-label={`${label}: ${value === null ? "unknown" : text}`} title={text}>
      {label}
      <span class="track">
        <span class={share > 0.9 ? "full" : ""} style={{ width: `${share * 100}%` }} />
      </span>
    </span>
  );
}

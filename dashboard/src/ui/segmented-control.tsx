import { currentLocation } from "../router";
import { setQueryParam } from "./search-field";

interface Props {
  /** The accessible name of the group. */
  label: string;
  /** The query parameter that stores the selection. */
  name: string;
  /** Pairs of value and title. "" is the default value. */
  options: readonly (readonly [string, string])[];
}

/** Renders a single-choice group of buttons. */
export function SegmentedControl({ label, name, options }: Props) {
  const selected = currentLocation.value.query.get(name) ?? "";
  return (
    <div class="segmented" role="group" aria-label={label}>
      {options.map(([value, title]) => (
        <button key={value} aria-pressed={value === selected} onClick={() => setQueryParam(name, value)}>
          {title}
        </button>
      ))}
    </div>
  );
}

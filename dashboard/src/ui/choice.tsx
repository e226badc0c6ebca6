import { place } from "../router";
import { refine } from "./filter";

interface Props {
  /** The accessible name of the group. */
  label: string;
  /** The query parameter that stores the selection. */
  name: string;
  /** Pairs of value and title. "" is the default value. */
  of: readonly (readonly [string, string])[];
}

/** Renders a single-choice group of buttons. */
export function Choice({ label, name, of }: Props) {
  const chosen = place.value.query.get(name) ?? "";
  return (
    <div class="choice" role="group" aria-label={label}>
      {of.map(([value, title]) => (
        <button key={value} aria-pressed={value === chosen} onClick={() => refine(name, value)}>
          {title}
        </button>
      ))}
    </div>
  );
}

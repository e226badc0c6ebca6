/** Asks for consent to harm, as cli/consent.py does. No other component does that. */
import { useState } from "preact/hooks";
import { Checkbox } from "./checkbox";
import { Message } from "./message";
import { Status } from "./status";

export interface Consent {
  harms: readonly string[];
  /** Whether the action can go ahead. */
  isGiven: boolean;
  /** Absent if consent was given in advance. */
  onChange?: (isGiven: boolean) => void;
}

/** Tracks the consent to `harms`. It covers only the texts that the user saw, so a new harm needs it again. */
export function useConsent(harms: readonly string[], { isGivenInAdvance = false } = {}): Consent {
  const [accepted, setAccepted] = useState<readonly string[]>([]);
  const distinct = [...new Set(harms)];
  if (isGivenInAdvance) return { harms: distinct, isGiven: true };
  return {
    harms: distinct,
    isGiven: distinct.every((harm) => accepted.includes(harm)),
    onChange: (isGiven) => setAccepted(isGiven ? distinct : []),
  };
}

/** Names each harm once, with the checkbox that stands for `--yes`. The action's button must wait for `isGiven`. */
export function ConsentNotice({ consent: { harms, isGiven, onChange } }: { consent: Consent }) {
  if (!harms.length) return null;
  return (
    <div class={`notice consent ${onChange ? "bad" : "warn"}`}>
      <Status tone={onChange ? "bad" : "warn"} />
      <div>
        <div role="alert">
          {harms.map((harm) => (
            <p key={harm}>
              <Message text={harm} />
            </p>
          ))}
        </div>
        {onChange && <Checkbox label="Go ahead anyway" checked={isGiven} onChange={onChange} />}
      </div>
    </div>
  );
}

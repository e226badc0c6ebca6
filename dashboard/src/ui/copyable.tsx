import type { VNode } from "preact";
import { useRef, useState } from "preact/hooks";

/** Returns the text as an element, and a button that copies it. Without clipboard access, the button selects the text. */
function useCopyable(text: string): [content: VNode, button: VNode] {
  const element = useRef<HTMLPreElement>(null);
  const [outcome, setOutcome] = useState<{ text: string; label: string } | null>(null);
  const copy = async (): Promise<void> => {
    try {
      await navigator.clipboard.writeText(text);
      setOutcome({ text, label: "Copied" });
    } catch {
      if (element.current) getSelection()?.selectAllChildren(element.current);
      setOutcome({ text, label: "Selected: copy it now" });
    }
  };
  const button = (
    <button type="button" aria-live="polite" onClick={() => void copy()}>
      {outcome?.text === text ? outcome.label : "Copy"}
    </button>
  );
  return [<pre ref={element}>{text}</pre>, button];
}

/** Renders preformatted text with a button that copies it. */
export function CopyableText({ label, text }: { label: string; text: string }) {
  const [content, button] = useCopyable(text);
  return (
    <div class="copyable" role="group" aria-label={label}>
      <div class="copyable-header">
        {label}
        {button}
      </div>
      {content}
    </div>
  );
}

/** Renders, folded, the commands that do the same as a form. They must not contain secret values. */
export function EquivalentCommand({ lines }: { lines: readonly string[] }) {
  const [content, button] = useCopyable(lines.join("\n"));
  return (
    <details class="equivalent-command" aria-label="Equivalent command">
      <summary>Equivalent command</summary>
      <div class="copyable">
        {content}
        {button}
      </div>
    </details>
  );
}

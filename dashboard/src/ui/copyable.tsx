import { useRef, useState } from "preact/hooks";

/** Renders preformatted text with a button that copies it. Without clipboard access, the button selects the text. */
export function CopyableText({ label, text }: { label: string; text: string }) {
  const element = useRef<HTMLPreElement>(null);
  const [copiedText, setCopiedText] = useState<string | null>(null);
  const copy = async (): Promise<void> => {
    try {
      await navigator.clipboard.writeText(text);
      setCopiedText(text);
    } catch {
      if (element.current) getSelection()?.selectAllChildren(element.current);
    }
  };
  return (
    <div class="copyable" role="group" aria-label={label}>
      <div class="copyable-header">
        {label}
        <button type="button" aria-live="polite" onClick={() => void copy()}>
          {copiedText === text ? "Copied" : "Copy"}
        </button>
      </div>
      <pre ref={element}>{text}</pre>
    </div>
  );
}

/** Renders the commands that do the same as a form. They must not contain secret values. */
export function EquivalentCommand({ lines }: { lines: readonly string[] }) {
  return <CopyableText label="Equivalent command" text={lines.join("\n")} />;
}

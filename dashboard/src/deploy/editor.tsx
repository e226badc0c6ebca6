import { useEffect, useRef } from "preact/hooks";

interface Props {
  text: string;
  readOnly: boolean;
  onChange: (text: string) => void;
  /** The line to jump to. Each new object triggers a jump, even to the same line. */
  jumpTarget: { line: number } | null;
  /** Numbers of the lines that have errors. */
  errorLines: ReadonlySet<number>;
}

/** Renders a compose file editor with line numbers. */
export function ComposeEditor({ text, readOnly, onChange, jumpTarget, errorLines }: Props) {
  const textarea = useRef<HTMLTextAreaElement>(null);
  const gutter = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const element = textarea.current!;
    if (!jumpTarget?.line) return;
    const lines = element.value.split("\n");
    const start = lines.slice(0, jumpTarget.line - 1).join("\n").length + Number(jumpTarget.line > 1);
    element.focus();
    element.setSelectionRange(start, start + (lines[jumpTarget.line - 1]?.length ?? 0));
    element.scrollTop = (jumpTarget.line - 4) * parseFloat(getComputedStyle(element).lineHeight);
  }, [jumpTarget]);

  /** Inserts a newline that keeps the current indentation, plus one level after a colon. */
  const autoIndent = (event: KeyboardEvent): void => {
    const { value, selectionStart } = textarea.current!;
    const line = value.slice(value.lastIndexOf("\n", selectionStart - 1) + 1, selectionStart);
    const indentation = /^ */.exec(line)![0] + (/:\s*$/.test(line) ? "  " : "");
    if (event.key !== "Enter" || event.ctrlKey || event.isComposing || !indentation) return;
    event.preventDefault();
    document.execCommand("insertText", false, `\n${indentation}`); // preserves the browser's undo history
  };
  return (
    <div class="deploy-editor">
      <div ref={gutter} class="deploy-numbers" aria-hidden="true">
        {text.split("\n").map((_, index) => (
          <span key={index} class={errorLines.has(index + 1) ? "bad" : ""}>
            {index + 1}
          </span>
        ))}
      </div>
      <textarea
        ref={textarea}
        aria-label="Compose file"
        placeholder={"services:\n  web:\n    image: nginx"}
        wrap="off"
        spellcheck={false}
        autocapitalize="off"
        value={text}
        readOnly={readOnly}
        onInput={(event) => onChange(event.currentTarget.value)}
        onKeyDown={autoIndent}
        onScroll={(event) => (gutter.current!.scrollTop = event.currentTarget.scrollTop)}
      />
    </div>
  );
}

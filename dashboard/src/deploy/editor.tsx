import { useEffect, useRef } from "preact/hooks";

interface Props {
  text: string;
  onText: (text: string) => void;
  /** The line to jump to. Each new object triggers a jump, even to the same line. */
  goal: { line: number } | null;
  /** Numbers of the lines that have errors. */
  faulty: ReadonlySet<number>;
}

/** Renders a compose file editor with line numbers. */
export function Editor({ text, onText, goal, faulty }: Props) {
  const area = useRef<HTMLTextAreaElement>(null);
  const numbers = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const element = area.current!;
    if (!goal?.line) return;
    const lines = element.value.split("\n");
    const start = lines.slice(0, goal.line - 1).join("\n").length + Number(goal.line > 1);
    element.focus();
    element.setSelectionRange(start, start + (lines[goal.line - 1]?.length ?? 0));
    element.scrollTop = (goal.line - 4) * parseFloat(getComputedStyle(element).lineHeight);
  }, [goal]);

  /** Inserts a newline that keeps the current indentation, plus one level after a colon. */
  const indent = (event: KeyboardEvent): void => {
    const { value, selectionStart } = area.current!;
    const line = value.slice(value.lastIndexOf("\n", selectionStart - 1) + 1, selectionStart);
    const blanks = /^ */.exec(line)![0] + (/:\s*$/.test(line) ? "  " : "");
    if (event.key !== "Enter" || event.ctrlKey || event.isComposing || !blanks) return;
    event.preventDefault();
    document.execCommand("insertText", false, `\n${blanks}`); // preserves the browser's undo history
  };
  return (
    <div class="deploy-editor">
      <div ref={numbers} class="deploy-numbers" aria-hidden="true">
        {text.split("\n").map((_, index) => (
          <span key={index} class={faulty.has(index + 1) ? "bad" : ""}>
            {index + 1}
          </span>
        ))}
      </div>
      <textarea
        ref={area}
        aria-label="Compose file"
        placeholder={"services:\n  web:\n    image: nginx"}
        wrap="off"
        spellcheck={false}
        autocapitalize="off"
        value={text}
        onInput={(event) => onText(event.currentTarget.value)}
        onKeyDown={indent}
        onScroll={(event) => (numbers.current!.scrollTop = event.currentTarget.scrollTop)}
      />
    </div>
  );
}

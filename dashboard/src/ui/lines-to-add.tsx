import { CopyableText } from "./copyable";
import "./lines-to-add.css";

/** Renders lines for a compose file. They scroll instead of wrapping, because their indentation matters. */
export function LinesToAdd({ text }: { text: string }) {
  return (
    <div class="lines-to-add">
      <CopyableText label="Lines to add" text={text} />
    </div>
  );
}

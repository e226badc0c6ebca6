/** Renders the suggested fix for a problem. Text in backticks is formatted as a command. */
export function SuggestedFix({ step }: { step: string }) {
  return (
    <p class="suggested-fix">
      <strong>Suggested fix:</strong>{" "}
      {step.split("`").map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}
    </p>
  );
}

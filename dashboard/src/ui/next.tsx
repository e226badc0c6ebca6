/** Renders the suggested fix for a problem. Text in backticks is formatted as a command. */
export function Next({ step }: { step: string }) {
  return (
    <p class="next">
      <strong>Next:</strong>{" "}
      {step.split("`").map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}
    </p>
  );
}

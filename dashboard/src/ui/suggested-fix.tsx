import { Message } from "./message";

export function SuggestedFix({ step }: { step: string }) {
  return (
    <p class="suggested-fix">
      <strong>Suggested fix:</strong> <Message text={step} />
    </p>
  );
}

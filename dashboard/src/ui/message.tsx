import { summarizeError } from "./errors";

/** Renders a server's message, with the commands in backticks as code. */
export function Message({ text }: { text: string }) {
  return <>{text.split(/`([^`\n]+)`/).map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}</>;
}

/** Renders the reason for a status in one line. A task's own output stays as it is. */
export function ReasonSummary({ reason }: { reason: string }) {
  const summary = summarizeError(reason);
  const hasTaskOutput = summary !== reason;
  return hasTaskOutput ? <>{summary}</> : <Message text={reason} />;
}

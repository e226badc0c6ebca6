import { TextField } from "../ui/field";
import { isSshUrl } from "./commands";

/** Renders the field for the kind of credentials that the repository's URL needs. */
export function KeyField({ url, ...field }: { url: string; value: string; onInput: (value: string) => void }) {
  if (isSshUrl(url)) {
    return (
      <TextField
        {...field}
        multiline
        name="Key"
        label="SSH key"
        hint="A private key without a passphrase. It is stored as a secret."
      />
    );
  }
  return (
    <TextField
      {...field}
      secret
      name="Key"
      label="Access token"
      hint="TOKEN or USER:TOKEN, for a private repository. It is stored as a secret."
    />
  );
}

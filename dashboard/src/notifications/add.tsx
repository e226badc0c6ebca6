import { useState } from "preact/hooks";
import { sendJson } from "../api";
import { Checkbox } from "../ui/checkbox";
import { EquivalentCommand } from "../ui/copyable";
import { Dialog } from "../ui/dialog";
import { Field, SelectField, TextField } from "../ui/field";
import { Form } from "../ui/form";
import { toast } from "../ui/toast";
import {
  RECEIVERS_PATH,
  TOPICS,
  type ReceiverRequest,
  addReceiverCommand,
  isSmtpUrl,
  splitList,
  topicLabel,
} from "./receivers";

const FORMATS = [
  ["", "Detect from URL"],
  ["webhook", "JSON webhook"],
  ["slack", "Slack, Mattermost, Discord"],
  ["ntfy", "ntfy"],
  ["heartbeat", "Heartbeat for an outside monitor"],
] as const;

const FLAGS = { "--from": "From", "--to": "To", "--only": "Topics", "--stack": "Limit to these stacks" };

function TopicsField({ topics, onChange }: { topics: string[]; onChange: (topics: string[]) => void }) {
  const select = (topic: string, isSelected: boolean): void =>
    onChange(isSelected ? [...topics, topic] : topics.filter((other) => other !== topic));
  const hint = "Without a selection, the receiver gets all topics except successful deploys.";
  return (
    <Field name="Topics" label="Topics" hint={hint}>
      {(control) => (
        <fieldset {...control} class="notifications-topics" aria-label="Topics" tabIndex={-1}>
          {TOPICS.map((topic) => (
            <Checkbox
              key={topic}
              label={topicLabel(topic)}
              checked={topics.includes(topic)}
              onChange={(isSelected) => select(topic, isSelected)}
            />
          ))}
        </fieldset>
      )}
    </Field>
  );
}

/** Renders the dialog that adds a receiver. Its address and password are never displayed again. */
export function AddReceiverDialog({ onClose }: { onClose: () => void }) {
  const [name, setName] = useState("");
  const [address, setAddress] = useState("");
  const [format, setFormat] = useState("");
  const [password, setPassword] = useState("");
  const [from, setFrom] = useState("");
  const [to, setTo] = useState("");
  const [topics, setTopics] = useState<string[]>([]);
  const [stacks, setStacks] = useState("");
  const isEmail = isSmtpUrl(address);
  const isHeartbeat = !isEmail && format === "heartbeat";

  const delivery = isEmail ? { From: from.trim(), To: splitList(to), Form: "" } : { From: "", To: [], Form: format };
  const request: ReceiverRequest = {
    Name: name.trim(),
    Address: address.trim(),
    Password: password,
    Topics: isHeartbeat ? [] : topics,
    Stacks: isHeartbeat ? [] : splitList(stacks),
    ...delivery,
  };
  const submit = async (): Promise<void> => {
    await sendJson("POST", `${RECEIVERS_PATH}?known-stacks=1`, request);
    toast(`Added ${request.Name}.`);
    onClose();
  };
  return (
    <Dialog title="Add a receiver" onClose={onClose}>
      <Form
        flags={FLAGS}
        action="Add"
        canSubmit={Boolean(name.trim() && address.trim())}
        submit={submit}
        onCancel={onClose}
      >
        <TextField name="Name" label="Name" value={name} onInput={setName} />
        <TextField
          name="Address"
          label="URL"
          placeholder="https://… or smtp://USER@HOST:587"
          value={address}
          onInput={setAddress}
        />
        {isEmail ? (
          <>
            <TextField name="From" label="From" placeholder="shoal@…" value={from} onInput={setFrom} />
            <TextField name="To" label="To" value={to} onInput={setTo} />
          </>
        ) : (
          <SelectField name="Form" label="Format" options={FORMATS} value={format} onChange={setFormat} />
        )}
        <TextField secret name="Password" label="Password or token (optional)" value={password} onInput={setPassword} />
        {isHeartbeat ? (
          <p>
            The cluster calls this URL every minute while it has a leader, and sends it no alerts. Have a monitor such
            as healthchecks.io or Uptime Kuma report when the calls stop.
          </p>
        ) : (
          <>
            <TopicsField topics={topics} onChange={setTopics} />
            <TextField
              name="Stacks"
              label="Limit to these stacks"
              placeholder="all"
              value={stacks}
              onInput={setStacks}
            />
          </>
        )}
        <EquivalentCommand lines={[addReceiverCommand(request)]} />
      </Form>
    </Dialog>
  );
}

import { expect, test } from "vitest";
import { addReceiverCommand, isSmtpUrl, splitList } from "./receivers";

test("email receivers are recognized by their URL scheme", () => {
  expect([" smtps://a", "smtp://a", "https://smtp.example.com", ""].map(isSmtpUrl)).toEqual([true, true, false, false]);
});

test("the command has every setting, but neither the URL nor the password", () => {
  const request = { Name: "a b", Address: "smtp://secret", Form: "", Password: "secret", From: "a@b", To: ["c@d"] };
  expect(addReceiverCommand({ ...request, Topics: ["accounts", "deployed"], Stacks: ["shop"] })).toBe(
    "shoal notify add 'a b' - --from a@b --to c@d --only credentials --only deployed --stack shop --password-file password.txt < url.txt",
  );
});

test("a list splits at commas and whitespace", () => {
  expect(splitList(" a@b.c, d@e.f\n")).toEqual(["a@b.c", "d@e.f"]);
  expect(splitList("")).toEqual([]);
});

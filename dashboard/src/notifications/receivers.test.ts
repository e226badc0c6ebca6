import { expect, test } from "vitest";
import { isSmtpUrl, splitList } from "./receivers";

test("email receivers are recognized by their URL scheme", () => {
  expect([" smtps://a", "smtp://a", "https://smtp.example.com", ""].map(isSmtpUrl)).toEqual([true, true, false, false]);
});

test("a list splits at commas and whitespace", () => {
  expect(splitList(" a@b.c, d@e.f\n")).toEqual(["a@b.c", "d@e.f"]);
  expect(splitList("")).toEqual([]);
});

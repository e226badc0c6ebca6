import { expect, test } from "vitest";
import { buildUpdateRequest, hasChanges, initialFormValues } from "./settings-form";

const settings = {
  Directory: "https://acme.example.com/directory",
  Email: "ops@example.com",
  Profile: "",
  Binding: "",
  DNS: "cloudflare",
  Trusted: ["10.1.0.0/16", "::1"],
  TrustedHeaders: [],
  ProxyProtocol: false,
  Labels: "traefik",
};

test("the request contains only changed settings and those that depend on them", () => {
  const form = initialFormValues(settings);
  expect([hasChanges(settings, form), buildUpdateRequest(settings, form)]).toEqual([false, {}]);
  expect(buildUpdateRequest(settings, { ...form, trustedHeaders: "X-Forwarded-Host, X-Forwarded-Port" })).toEqual({
    TrustedHeaders: ["X-Forwarded-Host", "X-Forwarded-Port"],
  });
  expect(buildUpdateRequest(settings, { ...form, email: "", trusted: "10.2.0.0/16 ::1" })).toEqual({
    Email: "",
    Trusted: ["10.2.0.0/16", "::1"],
  });
  expect(buildUpdateRequest(settings, { ...form, dnsSettings: "auth_token=a=b\nzone=c" })).toEqual({
    DNS: "cloudflare",
    DNSSettings: { auth_token: "a=b", zone: "c" },
  });
  expect(buildUpdateRequest(settings, { ...form, directory: "", traefik: false })).toEqual({
    Directory: "",
    Roots: "",
    Labels: "",
  });
  expect(() => buildUpdateRequest(settings, { ...form, dnsSettings: "=x" })).toThrow('Invalid entry "=x"');
});

test("the form opens with the settings of a leader that has no trusted headers", () => {
  const { TrustedHeaders: _, ...older } = settings;
  expect(hasChanges(older, initialFormValues(older))).toBe(false);
});

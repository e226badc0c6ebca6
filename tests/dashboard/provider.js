// A real OpenID Connect provider that accepts any name and password. Usage: node provider.js PORT GROUP REDIRECT...
import Provider from "oidc-provider";

const [port, group, ...redirects] = process.argv.slice(2);
const findAccount = (_, id) => ({
  accountId: id,
  claims: () => ({ sub: id, preferred_username: id, groups: [group] }),
});
const provider = new Provider(`http://127.0.0.1:${port}`, {
  clients: [
    {
      client_id: "shoal",
      client_secret: "a secret: 1%",
      application_type: "native", // allows any port in loopback redirect URIs
      grant_types: ["authorization_code", "refresh_token"],
      redirect_uris: redirects,
    },
  ],
  claims: { openid: ["sub"], profile: ["preferred_username"], groups: ["groups"] },
  scopes: ["openid", "profile", "groups", "offline_access"],
  findAccount,
  issueRefreshToken: () => true,
  pkce: { required: () => true },
});
provider.listen(Number(port), "127.0.0.1", () => console.log("listening"));

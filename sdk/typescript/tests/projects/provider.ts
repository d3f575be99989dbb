// A real provider of OpenID Connect on loopback, and the manual's settings for it.

import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import Provider from "oidc-provider";
import type { Page } from "playwright-core";
import { onTestFinished } from "vitest";

const MANUAL = new URL("../../../../docs/modules/web-app.md", import.meta.url);
const EXAMPLE = "https://login.example.com/realms/shop";
const KINDS = ["AccessToken", "Grant", "IdToken", "Interaction", "RefreshToken", "Session"];
/** For how long a node accepts a token that has expired. */
const LEEWAY_S = 60;

/** The manual's last block in this language that has `text`. */
export function block(language: string, text = ""): string {
  const rests = readFileSync(MANUAL, "utf8").split("```" + language).slice(1);
  return rests.map((it) => it.split("```")[0]!).findLast((code) => code.includes(text))!;
}

/** The manual's settings of the page and of the cluster, for this provider. */
export function settings(issuer: string) {
  const of = (language: string) => block(language, EXAMPLE).replaceAll(EXAMPLE, issuer);
  return { page: of("sh"), cluster: of("toml") };
}

/** Anyone can sign in, with any password, and `ann` has the name "ANN". */
export async function provider(port: number, site: string) {
  const state = {
    issuer: `http://127.0.0.1:${port}`,
    isDown: false,
    givesRefreshTokens: false,
    /** Nodes accept the next token for this long, though the page is told of an hour. */
    nextLifeS: undefined as number | undefined,
    /** How each token was asked for. */
    grants: [] as unknown[],
  };
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  const oidc = new Provider(state.issuer, {
    jwks: { keys: [privateKey.export({ format: "jwk" })] },
    clients: [
      {
        client_id: "shop",
        token_endpoint_auth_method: "none",
        grant_types: ["authorization_code", "refresh_token"],
        redirect_uris: [`${site}/signed-in.html`],
        post_logout_redirect_uris: [`${site}/`],
      },
    ],
    clientBasedCORS: () => true,
    cookies: { keys: ["made-up"] },
    ttl: Object.fromEntries(KINDS.map((kind) => [kind, 3600])),
    claims: { openid: ["sub"], profile: ["name"] },
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, name: sub.toUpperCase() }) }),
    issueRefreshToken: () => state.givesRefreshTokens,
    features: {
      resourceIndicators: {
        defaultResource: () => "urn:balsa",
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({
          scope: "profile",
          audience: "balsa",
          accessTokenFormat: "jwt",
        }),
      },
    },
    formats: {
      customizers: {
        jwt(ctx, _, jwt) {
          const { payload } = jwt;
          payload.name = String(payload.sub).toUpperCase();
          if (state.nextLifeS) payload.exp = Number(payload.iat) - LEEWAY_S + state.nextLifeS;
          state.nextLifeS = undefined;
          state.grants.push(ctx.oidc.params?.grant_type);
          return jwt;
        },
      },
    },
  });
  oidc.use(async (ctx, next) => {
    if (state.isDown) return void (ctx.status = 503);
    await next();
    // Web fonts.
    if (typeof ctx.body === "string") ctx.body = ctx.body.replace(/@import url\([^)]*\);/g, "");
  });

  const server = oidc.listen(port, "127.0.0.1");
  onTestFinished(() => server.close().closeAllConnections());
  await once(server, "listening");
  return state;
}

/** Fills in the provider's forms. */
export async function logIn(page: Page, user: string) {
  await page.fill("[name=login]", user);
  await page.fill("[name=password]", "made-up");
  await page.getByRole("button", { name: "Sign-in" }).click();
  await page.getByRole("button", { name: "Continue" }).click();
}

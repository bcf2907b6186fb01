// Calls the member, with the user's login.

import { type Bytes, escapeBytes, fromText, toBase64 } from "./bytes.ts";
import type { Responses, V2Node } from "./messages.ts";

const TIMEOUT_MS = 20_000;
/** How long one call waits for the user's rate limit, and about how often it asks. */
const THROTTLED_MS_MAX = 30_000;
const THROTTLED_PAUSE_MS = 300;

export class ApiError extends Error {
  /** The HTTP status, or 0 without a response. */
  status = 0;
  /** The error code of the v2 API. */
  v2Code?: number;

  /** A JSON Web Token is outdated by each change of users or roles. */
  get hasOutdatedToken(): boolean {
    return this.message.includes("revision of auth store is old");
  }

  get needsLogin(): boolean {
    return this.status === 401 || this.hasOutdatedToken || this.message.includes("user name is empty");
  }
}

/** Replaces an outdated token. The password stays in memory and is never stored. */
let v3Login: { name: string; password: string } | undefined;
let renewal: Promise<void> | undefined;

export const session = {
  /** As the member has reported it. */
  isReadOnly: false,
  hasToken: (): boolean => sessionStorage.getItem("token") !== null,
  logOut: (): void => sessionStorage.clear(),
  async logIn(name: string, password: string): Promise<void> {
    sessionStorage.removeItem("token");
    sessionStorage.setItem("token", (await call("auth/authenticate", { name, password })).token);
    v3Login = { name, password };
  },
};

/** If it gets no new token, it drops the old one, so that the next poll brings the login form. */
async function renewToken(): Promise<void> {
  const renewed = v3Login && (await call("auth/authenticate", v3Login).catch(() => undefined));
  if (renewed) sessionStorage.setItem("token", renewed.token);
  else sessionStorage.removeItem("token");
}

/** The v2 API takes the password with each request, so it stays in memory and is never stored. */
let v2Login: string | undefined;
export function logInToV2(name: string, password: string): void {
  v2Login = `Basic ${toBase64(fromText(`${name}:${password}`))}`;
}

/** Takes the key of `quoratectl console` out of the link, so that copied links do not have it. */
export function adoptProxyKey(): void {
  const key = /^#key=(\w+)$/.exec(location.hash)?.[1];
  if (!key) return;
  localStorage.setItem("key", key);
  history.replaceState(null, "", "#/overview");
}

/** Repeats a request that was refused for its rate or its outdated token. Such a request has changed nothing. */
async function send(...request: Parameters<typeof sendOnce>): Promise<unknown> {
  const deadline = performance.now() + THROTTLED_MS_MAX;
  let mayRenew = session.hasToken() && request[0] !== "v3/auth/authenticate";
  for (;;) {
    try {
      return await sendOnce(...request);
    } catch (error) {
      if (!(error instanceof ApiError)) throw error;
      if (error.hasOutdatedToken && mayRenew) {
        mayRenew = false;
        renewal ??= renewToken().finally(() => (renewal = undefined));
        await renewal;
        if (!session.hasToken()) throw error;
      } else if (error.status >= 429 && /too many requests/i.test(error.message) && performance.now() < deadline) {
        // Random, so that the page's own polls do not always come first.
        await new Promise((resolve) => setTimeout(resolve, THROTTLED_PAUSE_MS * (0.5 + Math.random())));
      } else throw error;
    }
  }
}

async function sendOnce(
  path: string,
  method: string,
  body: string | undefined,
  more: Record<string, string | undefined>,
): Promise<unknown> {
  const given = {
    "x-quorate-console": "on",
    "x-quorate-key": localStorage.getItem("key"),
    "grpc-metadata-token": sessionStorage.getItem("token"),
    ...more,
  };
  const headers = Object.entries(given).filter((header): header is [string, string] => typeof header[1] === "string");
  let response: Response;
  let text: string;
  try {
    response = await fetch(`api/${path}`, {
      method,
      body,
      headers,
      redirect: "error",
      signal: AbortSignal.timeout(TIMEOUT_MS),
    });
    text = await response.text();
  } catch {
    throw new ApiError("The member does not respond.");
  }
  const mode = response.headers.get("x-quorate-console");
  if (mode) session.isReadOnly = mode === "read-only";
  if (response.ok) return JSON.parse(text);
  const details: { message?: string; cause?: string; errorCode?: number } = text.startsWith("{")
    ? JSON.parse(text)
    : { message: text };
  const message = [details.message || `HTTP status ${response.status}`, details.cause].filter(Boolean).join(": ");
  throw Object.assign(new ApiError(message.replace(/^etcdserver: /, "")), {
    status: response.status,
    v2Code: details.errorCode,
  });
}

export async function call<P extends keyof Responses>(path: P, request: object = {}): Promise<Responses[P]> {
  return (await change(path, request)) as Responses[P];
}

/** `call` for a method whose response does not matter. */
export const change = (path: string, request: object): Promise<unknown> =>
  send(`v3/${path}`, "POST", JSON.stringify(request), {});

/** `after`: lists one page of a directory, beginning after this name. */
export async function callV2(
  method: string,
  key: Bytes,
  fields: Record<string, string> = {},
  after?: Bytes,
): Promise<V2Node> {
  // A browser would resolve these names, and so change another key or call another API.
  if (!key.startsWith("/") || /\/\.\.?(\/|$)/.test(key))
    throw new Error("A v2 key begins with a slash, and has no name . or .. in it.");
  // The member would answer with a redirect.
  if (key.includes("//")) throw new Error("A v2 key can't have two slashes in a row.");
  const form = new URLSearchParams(fields).toString();
  const headers = {
    authorization: v2Login,
    "content-type": "application/x-www-form-urlencoded",
    "x-quorate-after": after === undefined ? undefined : escapeBytes(after),
  };
  const path = `v2/keys${escapeBytes(key)}`;
  const response =
    method === "PUT" ? send(path, method, form, headers) : send(`${path}?${form}`, method, undefined, headers);
  return ((await response) as { node: V2Node }).node;
}

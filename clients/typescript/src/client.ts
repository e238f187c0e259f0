import type { IncomingMessage, ServerResponse } from "node:http";
import { Api } from "./api";
import { Connection } from "./connection";
import type { ClientOptions } from "./pool";
import { Tracker } from "./tracker";

/** The name of the cookie that `httpSession` uses. */
export const cookieName = "liana_session";

/**
 * A connection to a cluster, with load balancing, failover and retries. Share one in a process. Its reads may be up to
 * a second old, unless they use a session or the option `linearizable`.
 */
export class Client extends Api {
  readonly #connection: Connection;

  /** The client connects on first use. It throws an InvalidArgumentError if the options are invalid. */
  constructor(options: ClientOptions) {
    const connection = new Connection(options);
    super(connection);
    this.#connection = connection;
  }

  /** Resumes the session whose `token` is given. If the token is absent or damaged, it starts a new session. */
  session(token?: string | null): Session {
    return new Session(this.#connection, new Tracker(token ?? ""));
  }

  /**
   * Resumes the session in the request's cookie, and sets the cookie after each write. Await your writes before you
   * send the response's headers. By default, the cookie is `Secure` only if the request arrived over TLS, so set
   * `secure` behind a proxy that terminates TLS.
   */
  httpSession(request: IncomingMessage, response: ServerResponse, options?: { readonly secure?: boolean }): Session {
    const prefix = `${cookieName}=`;
    const cookie = request.headers.cookie?.split(/; */).find((pair) => pair.startsWith(prefix));
    const secure = options?.secure ?? "encrypted" in request.socket;
    // Reads do not set the cookie, because a slow read could overwrite the cookie of a later write.
    const setCookie = (token: string) => {
      if (response.headersSent) return;
      const others = [response.getHeader("set-cookie") ?? []].flat().map(String);
      const own = `${prefix}${token}; Path=/; HttpOnly; SameSite=Lax${secure ? "; Secure" : ""}`;
      response.setHeader("set-cookie", [...others.filter((line) => !line.startsWith(prefix)), own]);
    };
    return new Session(this.#connection, new Tracker(cookie?.slice(prefix.length) ?? "", setCookie));
  }

  /** Closes the connections and fails the calls in flight, including those of sessions. */
  close(): void {
    this.#connection.close();
  }
}

/** Makes calls whose reads include all earlier writes of the session, on any node. Its calls may run concurrently. */
export class Session extends Api {
  readonly #tracker: Tracker;

  /** Applications call `Client.session` instead. */
  constructor(connection: Connection, tracker: Tracker) {
    super(connection, tracker);
    this.#tracker = tracker;
  }

  /** The state of the session as URL-safe text of up to 3,000 bytes. It is not a secret. Save it after each write. */
  get token(): string {
    return this.#tracker.token;
  }
}

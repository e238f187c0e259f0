/** Keeps the token within the size limit of a cookie. */
const maxTokenBytes = 3000;

/**
 * Holds the consistency tokens of a session whose calls may run concurrently. It never parses them. The server accepts
 * several tokens joined with "." and returns their union, so a response's token replaces those that its request sent.
 */
export class Tracker {
  /** The joined tokens. */
  token = "";
  /** Identifies the current tokens. A call passes the version that it sent to `update` or `discard`. */
  version = 0;
  #entries: { version: number; token: string }[] = [];

  /** Text that cannot be a token starts an empty session, so that a damaged cookie cannot lock a user out. */
  constructor(
    token: string,
    readonly onWrite?: (token: string) => void,
  ) {
    if (token.length <= maxTokenBytes && /^[\w.~-]+$/.test(token)) this.update(0, token);
  }

  update(sent: number, received: string | undefined): void {
    if (received && received !== this.token) this.#replace(sent, received);
  }

  /** Records the token of a watch. Even if it is present already, no call that is in flight can then replace it. */
  add(token: string): void {
    this.#replace(0, token);
  }

  #replace(sent: number, received: string): void {
    // Concurrent reads return the same token. Its repetitions would otherwise fill the list.
    this.#entries = this.#entries.filter(({ token }) => token !== received);
    this.#entries.push({ version: ++this.version, token: received });
    this.discard(sent);
    if (this.token.length > maxTokenBytes && this.#entries.length > 1) {
      this.token = `${received}.~`; // "~" makes the server assume the strictest requirement.
      this.#entries = [{ version: this.version, token: this.token }];
    }
  }

  /** Forgets the tokens that a call sent, and keeps those that were received since. */
  discard(sent: number): void {
    this.#entries = this.#entries.filter(({ version }) => version > sent);
    this.token = this.#entries.map(({ token }) => token).join(".");
  }
}

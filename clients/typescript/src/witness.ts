import type { Client } from "@grpc/grpc-js";
import { checkHealth } from "./probes";

const minIntervalTicks = 10;
/** A node that resumes after a pause answers on both connections, but not necessarily on the old one first. */
const graceTicks = 4;

/**
 * Opens a second connection to a silent address. If that one gets an answer and the old one stays silent, the node is
 * alive and the old connection is dead, as after a NAT timeout.
 */
export class Witness {
  readonly #dial: () => Client;
  #client: Client | undefined;
  #ticks = 0;
  #nextDial = 0;
  #answeredAt = Infinity;

  constructor(dial: () => Client) {
    this.#dial = dial;
  }

  /** Counts a monitor tick of silence. It hands over the new connection once the old one is known to be dead. */
  tick(): Client | undefined {
    this.#ticks++;
    const client = this.#client;
    if (this.#ticks - this.#answeredAt >= graceTicks) {
      this.#client = undefined;
      this.reset();
      return client;
    }
    if (!client && this.#ticks >= this.#nextDial) this.#open();
    return undefined;
  }

  reset(): void {
    this.#close();
    this.#ticks = 0;
    this.#nextDial = 0;
    this.#answeredAt = Infinity;
  }

  #open(): void {
    // The interval grows, because the connections pile up in the accept queue of a paused node.
    this.#nextDial = this.#ticks + Math.max(minIntervalTicks, this.#ticks / 4);
    const client = this.#dial();
    this.#client = client;
    checkHealth(client, (error) => {
      if (client !== this.#client) return;
      if (error) this.#close();
      else this.#answeredAt = this.#ticks;
    });
  }

  #close(): void {
    this.#client?.close();
    this.#client = undefined;
  }
}

import { type Client, Metadata, type ServiceError, status } from "@grpc/grpc-js";
import { Fields } from "./errors";

const timeoutMs = 1250;
const maxInFlight = 9;
const overdueAfterTicks = 3;
const lostAfterTicks = 4;
/** A node that resumes after a pause answers in any order, so an overtaken probe gets some more time. */
const reorderTicks = 2;
const partlyDownMs = 60_000;

type Callback = (error: ServiceError | null, serving: boolean) => void;

/** Calls grpc.health.v1. It also makes the channel connect. */
export function checkHealth(client: Client, done: Callback): void {
  client.makeUnaryRequest(
    "/grpc.health.v1.Health/Check",
    () => Buffer.alloc(0),
    (response: Buffer) => new Fields(response).number(1) === 1,
    {},
    new Metadata(),
    { deadline: Date.now() + timeoutMs },
    (error, serving) => {
      // A proxy may not forward health checks.
      if (error?.code === status.UNIMPLEMENTED) done(null, true);
      else done(error, serving ?? false);
    },
  );
}

/**
 * Tracks the health checks on one channel. A node answers either all of them or none. If one is lost although a later
 * one is answered, the channel therefore leads to a proxy with several nodes, and it is "partly down".
 */
export class Probes {
  /** The unanswered probes, oldest first. The times are monitor ticks. */
  readonly #inFlight = new Set<{ sentAt: number; overtakenAt?: number }>();
  #now = 0;
  #partlyDownUntil = 0;

  get pending(): boolean {
    return this.#inFlight.size > 0;
  }

  get overdue(): boolean {
    const [oldest] = this.#inFlight;
    return oldest !== undefined && this.#now - oldest.sentAt >= overdueAfterTicks;
  }

  get partlyDown(): boolean {
    return performance.now() < this.#partlyDownUntil;
  }

  /** Sends a probe, unless too many are unanswered. */
  send(client: Client, done: Callback): void {
    if (this.#inFlight.size >= maxInFlight) return;
    const probe = { sentAt: this.#now };
    this.#inFlight.add(probe);
    checkHealth(client, (error, serving) => {
      if (!this.#inFlight.has(probe)) return;
      for (const earlier of this.#inFlight) {
        if (error || earlier === probe) break;
        earlier.overtakenAt ??= this.#now;
      }
      this.#inFlight.delete(probe);
      done(error, serving);
    });
  }

  tick(): void {
    this.#now++;
    for (const { sentAt, overtakenAt = Infinity } of this.#inFlight) {
      const lost = this.#now - sentAt >= lostAfterTicks && this.#now - overtakenAt >= reorderTicks;
      if (lost) this.#partlyDownUntil = performance.now() + partlyDownMs;
    }
  }

  /** Ignores the results of the unanswered probes. */
  clear(): void {
    this.#inFlight.clear();
  }
}

/** A read is slow after this multiple of its method's average latency, but not before `minDelayMs`. */
const factor = 3;
const minDelayMs = 20;
const initialLatencyMs = 30;
const latencySamples = 32;
/** It takes this many successful reads to earn a hedge, so hedges cannot feed an overload. */
const readsPerHedge = 20;
const maxCredit = 64 * readsPerHedge;

/** Decides when a slow read is also sent to another node. */
export class HedgePolicy {
  readonly #averageMs = new Map<string, number>();
  #credit = maxCredit;

  delayMs(method: string): number {
    return Math.max(Math.round(factor * this.#average(method)), minDelayMs);
  }

  /** Records a successful read. It caps the latency, so that one stall does not delay the hedges of the next. */
  observe(method: string, latencyMs: number): void {
    const sample = Math.min(latencyMs, this.delayMs(method));
    const average = this.#average(method);
    this.#averageMs.set(method, average + (sample - average) / latencySamples);
    this.#credit = Math.min(this.#credit + 1, maxCredit);
  }

  /** Reports whether a hedge may be sent, and if so counts it. */
  spend(): boolean {
    if (this.#credit < readsPerHedge) return false;
    this.#credit -= readsPerHedge;
    return true;
  }

  #average(method: string): number {
    return this.#averageMs.get(method) ?? initialLatencyMs;
  }
}

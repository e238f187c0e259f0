// The Go package proto/callmux documents the protocol.

import type { Client, ClientDuplexStream, Metadata } from "@grpc/grpc-js";
import type { Call } from "./call";
import { fromStatus, type LianaError, unavailable } from "./errors";
import { type CallFrame, MultiplexerService } from "./gen/liana/v1/multiplexer";

const enum Kind {
  Call = 1,
  Cancel,
  Ready,
  Response,
  Error,
  Declined,
  End,
  Trace,
}

const headerBytes = 14;
const maxRequestBytes = 32 << 10;
/** A frame of this size is sent at once, so no frame exceeds the server's limit of 60 KiB. */
const fullFrameBytes = 24 << 10;
const maxCalls = 512;
/** How long the server has to end a stream before the client cancels it. */
const closeTimeoutMs = 1000;
const readyWithinTicks = 2;
/** This is longer than the limit of an attempt, so a live node has time to answer the attempt's cancel record. */
const stuckAfterTicks = 6;

/** The name of an RPC, as text and as the bytes of a record. */
export interface Path {
  readonly text: string;
  readonly bytes: Uint8Array;
}

/** A request that is waiting for its response. */
export interface Attempt {
  readonly call: Call;
  readonly path: Path;
  readonly request: Uint8Array;
  resolve(response: Uint8Array): void;
  reject(error: LianaError): void;
}

/** The node at the other end of a stream. */
interface Peer {
  received(): void;
  sendUnary(attempt: Attempt): void;
}

const empty = new Uint8Array();

/** Carries concurrent calls on one stream. The calls of one turn of the event loop share a frame. */
export class MultiplexedStream {
  /** Whether the stream declines new calls and ends after the remaining ones. */
  draining = false;
  readonly #peer: Peer;
  readonly #rpc: ClientDuplexStream<CallFrame, CallFrame>;
  readonly #attempts = new Map<number, Attempt>();
  readonly #frame = Buffer.allocUnsafeSlow(60 << 10);
  #frameBytes = 0;
  #lastId = 0;
  #silentTicks = 0;
  #ready = false;
  #closed = false;

  constructor(peer: Peer, client: Client, metadata: Metadata) {
    const { path, requestSerialize, responseDeserialize } = MultiplexerService.multiplex;
    this.#peer = peer;
    this.#rpc = client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize, metadata);
    this.#rpc.on("data", (frame: CallFrame) => this.#receive(frame.records));
    this.#rpc.on("error", (error) => this.#break(error.message));
    this.#rpc.on("end", () => this.#break("the server ended it"));
  }

  get full(): boolean {
    return this.#attempts.size >= maxCalls;
  }

  /** Queues a request. It returns false if the request needs a unary call instead. */
  send(attempt: Attempt): boolean {
    const { call, path, request } = attempt;
    const busy = this.full || this.#rpc.writableNeedDrain;
    if (!this.#ready || this.draining || busy || request.length > maxRequestBytes) return false;
    const id = ++this.#lastId;
    this.#attempts.set(id, attempt);
    call.interrupt = (error) => {
      if (!this.#attempts.delete(id)) return;
      this.#append(Kind.Cancel, id, 0, empty, empty);
      attempt.reject(error);
      this.#closeIfDrained();
    };
    if (call.traceparent) this.#append(Kind.Trace, id, 0, empty, Buffer.from(call.traceparent));
    this.#append(Kind.Call, id, Math.max(1, Math.floor(call.remainingMs * 1000)), path.bytes, request);
    return true;
  }

  /** Whether the server has owed the stream a record for too many monitor ticks. */
  get stuck(): boolean {
    return this.#silentTicks >= (this.#ready ? stuckAfterTicks : readyWithinTicks);
  }

  tick(): void {
    if (!this.#ready || this.#attempts.size > 0) this.#silentTicks++;
  }

  drain(): void {
    this.draining = true;
    this.#closeIfDrained();
  }

  #append(kind: Kind, id: number, timeoutMicros: number, method: Uint8Array, payload: Uint8Array): void {
    const frame = this.#frame;
    const start = this.#frameBytes;
    frame[start] = kind;
    frame.writeUInt32LE(id, start + 1);
    frame.writeUInt32LE(timeoutMicros, start + 5);
    frame[start + 9] = method.length;
    frame.writeUInt32LE(payload.length, start + 10);
    frame.set(method, start + headerBytes);
    frame.set(payload, start + headerBytes + method.length);
    this.#frameBytes += headerBytes + method.length + payload.length;
    // A trace record must be in the same frame as its call.
    if (this.#frameBytes >= fullFrameBytes && kind !== Kind.Trace) this.#flush();
    else if (start === 0) setImmediate(this.#flush);
  }

  readonly #flush = (): void => {
    if (this.#frameBytes > 0 && !this.#closed) {
      this.#rpc.write({ records: Buffer.from(this.#frame.subarray(0, this.#frameBytes)), announcement: undefined });
    }
    this.#frameBytes = 0;
  };

  #receive(records: Uint8Array): void {
    this.#peer.received();
    this.#silentTicks = 0;

    const view = new DataView(records.buffer, records.byteOffset, records.length);
    for (let at = 0, end = 0; at < records.length; at = end) {
      const start = at + headerBytes + (records[at + 9] ?? 0);
      if (start > records.length || (end = start + view.getUint32(at + 10, true)) > records.length) {
        return this.#break("a record is truncated");
      }

      const kind = records[at];
      const id = view.getUint32(at + 1, true);
      if (kind === Kind.Response) this.#take(id)?.resolve(records.subarray(start, end));
      else if (kind === Kind.Error) this.#take(id)?.reject(fromStatus(records.subarray(start, end)));
      else if (kind === Kind.Ready) this.#ready = true;
      else if (kind === Kind.Declined) this.#decline([id]);
      else if (kind === Kind.End) this.#decline(this.#attempts.keys());
      else return this.#break("a record has an unknown kind");
    }

    this.#closeIfDrained();
  }

  #take(id: number): Attempt | undefined {
    const attempt = this.#attempts.get(id);
    this.#attempts.delete(id);
    return attempt;
  }

  #decline(ids: Iterable<number>): void {
    this.draining = true; // The server would probably decline the next call too, which wastes a round trip.
    for (const id of ids) {
      const attempt = this.#take(id);
      if (attempt) this.#peer.sendUnary(attempt);
    }
  }

  /** Fails the remaining calls as unavailable. The stream's own code could suggest that they had no effect. */
  #break(cause: string): void {
    for (const id of this.#attempts.keys()) this.#take(id)?.reject(unavailable(`the call stream broke: ${cause}`));
    this.drain();
  }

  #closeIfDrained(): void {
    if (!this.draining || this.#attempts.size > 0 || this.#closed) return;
    this.#flush();
    this.#closed = true;
    this.#rpc.end();
    // A paused node would never end the stream, which would keep the process from exiting.
    setTimeout(() => this.#rpc.cancel(), closeTimeoutMs).unref();
  }
}

import { randomBytes } from "node:crypto";
import { type Call, type CallOptions, checkMaxStaleness } from "./call";
import {
  BatchError,
  InvalidArgumentError,
  InversePendingError,
  isTemporary,
  LianaError,
  malformed,
  unavailable,
  WrongClusterError,
} from "./errors";
import type { WatchRequest, WatchResponse } from "./gen/liana/v1/changes";
import type { Consistency, WriteHint, WriterCall } from "./gen/liana/v1/types";
import { HedgePolicy } from "./hedge-policy";
import { type Codec, encode, toMessage } from "./input";
import type { Path } from "./multiplexer";
import type { Node } from "./node";
import { observe } from "./observer";
import { Pool, tickMs } from "./pool";
import { type RoutedFields, RouteTable } from "./route-table";
import type { Tracker } from "./tracker";
import { canRetry, findRetry, WriteState } from "./write-state";

/** The options of every read. */
export interface ReadOptions extends CallOptions {
  /** Makes the result include every write that was acknowledged before the read started. It bypasses the cache. */
  readonly linearizable?: boolean | undefined;
  /**
   * Lets the result be up to this old while no newer copy can be reached, such as during the loss of the primary
   * region. It is 1,000 to 86,400,000. With 0, a read needs a current copy. The default is that of the
   * client. The reads of a session still include its writes, and linearizable reads ignore the limit.
   */
  readonly maxStalenessMs?: number | undefined;
}

export interface Method<Request, Response> {
  /** A name such as "liana.v1.Graph/AddEdge". */
  readonly fullName: string;
  readonly path: Path;
  readonly requestType: Codec<Request>;
  readonly responseType: Codec<Response>;
}

/** Tells `write` how a request consists of items. */
export interface Batch<Request, Response, Result> {
  /** Returns one key per item. Items with the same key must be applied in order. */
  keys(request: Request): string[];
  results(response: Response): (Result | LianaError)[];
}

interface ReadFields {
  consistency?: Consistency | undefined;
}

interface WriteFields extends RoutedFields {
  token?: string;
  requestId?: string;
  writer?: WriterCall | undefined;
}

const defaultHeartbeatMs = 5000;

/** Adds retries, hedges, writer IDs and sessions to the calls on a pool of nodes. */
export class Connection extends Pool {
  /** The writers that have no call. It is a stack, so that few are in use and the servers can forget the others. */
  readonly #writers: WriterCall[] = [];
  readonly #hedging = new HedgePolicy();
  readonly #routes = new RouteTable<Node>();

  /** Sends a read until it succeeds. If the response is a stream, `merge` combines its messages. */
  read<Request extends object, Response extends object>(
    method: Method<Request, Response>,
    input: ReadOptions,
    tracker: Tracker | undefined,
    merge?: (responses: Response[]) => Response & { token: string },
  ): Promise<Response> {
    if (!this.observer) return this.#read(method, input, tracker, merge);
    const observed = this.observer(method.fullName);
    return observe(observed, (traceparent) => this.#read(method, input, tracker, merge, traceparent));
  }

  async #read<Request extends object, Response extends object>(
    method: Method<Request, Response>,
    input: ReadOptions,
    tracker: Tracker | undefined,
    merge?: (responses: Response[]) => Response & { token: string },
    traceparent?: string,
  ): Promise<Response> {
    const request: Request & ReadFields = toMessage(method.requestType, input);
    if (!("consistency" in request)) tracker = undefined;
    const level = input.linearizable ? "LINEARIZABLE" : "READ_LEVEL_UNSPECIFIED";
    const limitMs = checkMaxStaleness(input.maxStalenessMs ?? this.maxStalenessMs);
    const maxStalenessMs = input.linearizable ? 0 : limitMs;

    const call = this.begin("read", input, traceparent);
    try {
      for (let discarded = false; ;) {
        const version = tracker?.version ?? 0;
        const token = tracker?.token ?? "";
        if (tracker || input.linearizable || maxStalenessMs) request.consistency = { level, token, maxStalenessMs };
        const encoded = encode(method.requestType, request);

        try {
          const response: Response & { token?: string } = merge
            ? merge(await this.#collect(call, method, encoded))
            : decode(method, await this.#sendRead(call, method.path, encoded));
          tracker?.update(version, response.token);
          this.limit.answered();
          return response;
        } catch (error) {
          if (!(error instanceof LianaError)) throw error;
          if (isConclusive(error)) this.limit.answered();

          const unusableToken = error instanceof WrongClusterError || isBadToken(error);
          if (token && !discarded && unusableToken) {
            tracker?.discard(version);
            discarded = true;
          } else if (!isTemporary(error) || !(await this.awaitRetry(call, error))) {
            throw call.failure(error);
          }
        }
      }
    } finally {
      this.finish(call);
    }
  }

  /**
   * Sends a write until all its items have succeeded or cannot be retried, and returns their results. If single items
   * fail, it throws a BatchError. Every write can be repeated, because it has a request ID or gets a writer.
   */
  write<Request extends object, Response extends object, Result>(
    method: Method<Request, Response>,
    input: CallOptions,
    tracker: Tracker | undefined,
    batch: Batch<Request, Response, Result>,
  ): Promise<Result[]> {
    if (!this.observer) return this.#write(method, input, tracker, batch);
    const observed = this.observer(method.fullName);
    return observe(observed, (traceparent) => this.#write(method, input, tracker, batch, traceparent));
  }

  async #write<Request extends object, Response extends object, Result>(
    method: Method<Request, Response>,
    input: CallOptions,
    tracker: Tracker | undefined,
    batch: Batch<Request, Response, Result>,
    traceparent?: string,
  ): Promise<Result[]> {
    const request: Request & WriteFields = toMessage(method.requestType, input);
    if (!("token" in request)) tracker = undefined;
    const keys = batch.keys(request);
    if (keys.length === 0) return [];

    const whole = new WriteState<Response>();
    const items = keys.map(() => new WriteState<Result>());
    const call = this.begin("write", input, traceparent);
    const writer = request.requestId ? undefined : (request.writer = this.#takeWriter());
    try {
      for (let discarded = false; ;) {
        const version = tracker?.version ?? 0;
        if (tracker) request.token = tracker.token || "."; // The server compacts its token only if the request has one.
        if (writer) writer.ageMillis = call.retries > 0 ? Math.ceil(performance.now() - call.start) : 0;
        const encoded = encode(method.requestType, request);

        let token: string | undefined;
        try {
          const node = this.pick(call, this.#routes.leader(request));
          const response: Response & { token?: string; hint?: WriteHint } = decode(
            method,
            await send(node, call, method.path, encoded),
          );
          const results = batch.results(response);
          if (results.length !== items.length) throw malformed();

          if (results.some(isConclusive)) this.limit.answered();
          whole.record(response, true);
          results.forEach((result, i) => items[i]!.record(result, true));
          token = response.token;

          if (response.hint) this.#routes.learn(request, node, response.hint);
          else if ("hint" in response) this.#routes.forget(request, node);
        } catch (error) {
          if (!(error instanceof LianaError)) throw error;
          if (isConclusive(error)) this.limit.answered();

          if (tracker && !discarded && isBadToken(error)) {
            tracker.discard(version);
            discarded = true;
            // If an earlier attempt may have been applied, only the same sequence number can detect that.
            if (writer && whole.unapplied) writer.sequence++;
            continue;
          }

          for (const state of [whole, ...items]) state.record(error, call.node !== undefined);
          if (error instanceof InversePendingError) token = error.metadata.token;
          if (call.node && canRetry(error)) this.#routes.forget(request, call.node);
        }

        if (tracker && token) {
          tracker.update(version, token);
          tracker.onWrite?.(tracker.token);
        }

        const cause = findRetry(items, keys);
        if (!cause || !(await this.awaitRetry(call, cause))) break;
      }
    } finally {
      if (writer) this.#writers.push(writer);
      this.finish(call);
    }

    const outcome = whole.result(call);
    if (outcome instanceof LianaError) throw outcome;
    const results = items.map((item) => item.result(call));
    if (results.some((result) => result instanceof LianaError)) throw new BatchError(results);
    return results as Result[];
  }

  /** Streams changes. Once it has started, it resumes after failures without a time limit. */
  async *watch(method: Method<WatchRequest, WatchResponse>, input: CallOptions): AsyncGenerator<WatchResponse, void> {
    const observed = this.observer?.(method.fullName);
    let failure: Error | undefined;
    try {
      yield* this.#watch(method, input, observed?.traceparent);
    } catch (error) {
      failure = error as Error;
      throw error;
    } finally {
      observed?.end(failure);
    }
  }

  async *#watch(
    method: Method<WatchRequest, WatchResponse>,
    input: CallOptions,
    traceparent?: string,
  ): AsyncGenerator<WatchResponse, void> {
    const request = toMessage(method.requestType, input);
    const call = this.begin("watch", input, traceparent);
    try {
      for (;;) {
        if (request.resumeToken) request.start = "WATCH_START_UNSPECIFIED";
        const encoded = encode(method.requestType, request);

        try {
          for await (const message of this.pick(call).stream(call, method.path, encoded)) {
            const { changes, resumeToken, token } = decode(method, message);
            call.removeDeadline();
            if (resumeToken && resumeToken !== request.resumeToken) call.retries = 0;
            request.resumeToken = resumeToken || request.resumeToken;

            call.abandoned = 0;
            call.waitedTicks = -Infinity; // A slow consumer must not look like a silent node.
            yield { changes, resumeToken: request.resumeToken, token };
            call.waitedTicks = -Math.ceil((request.heartbeatMs || defaultHeartbeatMs) / tickMs);
          }

          if (request.untilCaughtUp) return;
          throw unavailable("the server ended the watch");
        } catch (error) {
          if (!(error instanceof LianaError)) throw error;
          const resumable = isTemporary(error) || error.reason === "SLOW_WATCHER";
          if (!resumable || !(await this.awaitRetry(call, error))) throw call.failure(error);
        }
      }
    } finally {
      this.finish(call);
    }
  }

  /** Waits between two polls. It throws if the signal is aborted or the client is closed. */
  async sleep(ms: number, signal: AbortSignal | undefined): Promise<void> {
    const call = this.begin("internal", { signal });
    call.removeDeadline();
    await call.sleep(ms);
    this.finish(call);
    if (call.ended) throw call.ended;
  }

  /** Makes one attempt of a read. The first request decides the result, unless a hedge succeeds before it ends. */
  async #sendRead(call: Call<Node>, path: Path, request: Uint8Array): Promise<Uint8Array> {
    const node = this.pick(call);
    if (!this.hasSeveralNodes) return send(node, call, path, request);

    const start = performance.now();
    let timer: NodeJS.Timeout | undefined;
    let hedge: Call<Node> | undefined;
    try {
      const response = await new Promise<Uint8Array>((resolve, reject) => {
        node.send({ call, path, request, resolve, reject });

        const overtake = (response: Uint8Array) => {
          if (hedge?.ended) return;
          resolve(response);
          this.avoid(node);
          call.interrupt?.(unavailable("another node has answered"));
        };
        timer = setTimeout(() => {
          hedge = this.#sendHedge(node, call, path, request, overtake);
        }, this.#hedging.delayMs(path.text));
      });

      this.#hedging.observe(path.text, performance.now() - start);
      return response;
    } finally {
      clearTimeout(timer);
      if (hedge) {
        hedge.end(unavailable("the read has ended"));
        this.finish(hedge);
      }
    }
  }

  /** Repeats a read on another node if the budget allows it. The result must be passed to `finish`. */
  #sendHedge(
    slow: Node,
    { remainingMs: timeoutMs, traceparent }: Call,
    path: Path,
    request: Uint8Array,
    resolve: (response: Uint8Array) => void,
  ): Call<Node> | undefined {
    if (timeoutMs <= 0) return undefined;
    const node = this.pickForHedge(slow, this.#hedging);
    if (!node) return undefined;
    const call = this.begin("internal", { timeoutMs }, traceparent);
    call.node = node;
    node.send({ call, path, request, resolve, reject: () => {} }); // The first request may still succeed.
    return call;
  }

  async #collect<Response>(
    call: Call<Node>,
    method: Method<unknown, Response>,
    request: Uint8Array,
  ): Promise<Response[]> {
    const responses = [];
    for await (const message of this.pick(call).stream(call, method.path, request)) {
      responses.push(decode(method, message));
    }
    return responses;
  }

  #takeWriter(): WriterCall {
    let writer = this.#writers.pop();
    if (!writer) {
      const id = randomBytes(16);
      writer = { idHigh: id.readBigUInt64LE(0), idLow: id.readBigUInt64LE(8), sequence: 0n, ageMillis: 0 };
    }
    writer.sequence++;
    return writer;
  }
}

function send(node: Node, call: Call<Node>, path: Path, request: Uint8Array): Promise<Uint8Array> {
  return new Promise((resolve, reject) => node.send({ call, path, request, resolve, reject }));
}

function decode<Response>(method: Method<unknown, Response>, encoded: Uint8Array): Response {
  try {
    return method.responseType.decode(encoded);
  } catch {
    throw malformed();
  }
}

/** Reports whether a result shows that the cluster is serving calls. */
function isConclusive(result: unknown): boolean {
  if (!(result instanceof LianaError)) return true;
  return !canRetry(result) && !["", "DEADLINE_EXCEEDED", "CANCELED"].includes(result.reason);
}

function isBadToken(error: LianaError): boolean {
  return error instanceof InvalidArgumentError && ["token", "consistency.token"].includes(error.metadata.field ?? "");
}

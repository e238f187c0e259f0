import { isIP } from "node:net";
import {
  type ChannelCredentials,
  Client,
  connectivityState,
  type Metadata,
  type ServiceError,
  status,
} from "@grpc/grpc-js";
import type { Member } from "./balancer";
import type { Call } from "./call";
import { fromGrpc, type LianaError } from "./errors";
import { type Attempt, MultiplexedStream, type Path } from "./multiplexer";
import { Probes } from "./probes";
import { Witness } from "./witness";

/** What all nodes of a client share. */
export interface NodeOptions {
  /** Returns credentials that accept only a certificate for the given DNS name or IP address. */
  readonly credentialsFor: (host: string) => ChannelCredentials;
  readonly metadata: Metadata;
  readonly multiplexing: boolean;
}

/** The result of the latest health check. Calls go to the connected nodes that have the highest value. */
export const enum Health {
  Down,
  NotServing,
  Serving,
}

const witnessAfterTicks = 6;
const probesPerBurst = 3;
/** Bursts are sent on this many ticks in a row, and then at this interval, which keeps a long outage cheap. */
const burstTicks = 8;
/** The interval between attempts to open a stream limits the cost of a server that rejects them. */
const reopenMs = 250;
/** With this many streams, one client can fill half of the multiplexed calls that a server allows. */
const maxStreams = 4;
/** gRPC always sends a server name in the TLS handshake, but Node.js refuses an IP address as that name. */
const unnamedServer = "unnamed.invalid";

const serialize = (bytes: Uint8Array) => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
const deserialize = (bytes: Buffer): Uint8Array => bytes;
const hasRoom = (stream: MultiplexedStream) => !stream.draining && !stream.full;

/** The channel to one IP address and port. */
export class Node implements Member {
  load = 0;
  avoidUntil = 0;
  health = Health.Down;
  /** The number of monitor ticks for which the node has not responded, or has not been serving. */
  silentTicks = 0;
  unhealthyTicks = 0;
  /** Whether the node has responded since the last tick. */
  responded = false;
  readonly probes = new Probes();
  /** Why the node is down. */
  problem = "connecting";
  readonly #options: NodeOptions;
  readonly #witness = new Witness(() => this.#dial());
  #client: Client;
  /** The number of consecutive ticks on which a call or a probe was overdue. */
  #overdueTicks = 0;
  /** A call uses the first stream that has room, so the later ones become idle when they are not needed. */
  #streams: MultiplexedStream[] = [];
  /** Whether the node has had a call since the client was idle. A stream for a single call would be wasted. */
  #used = false;
  #nextOpen = 0;

  /** `host` is the name that the user gave, against which TLS verifies the certificate. */
  constructor(
    readonly host: string,
    readonly ip: string,
    readonly port: string,
    options: NodeOptions,
  ) {
    this.#options = options;
    this.#client = this.#dial();
  }

  #dial(): Client {
    const { host, ip, port } = this;
    const withPort = (name: string) => (isIP(name) === 6 ? `[${name}]:${port}` : `${name}:${port}`);
    return new Client(`ipv${isIP(ip)}:${withPort(ip)}`, this.#options.credentialsFor(host), {
      "grpc.ssl_target_name_override": isIP(host) ? unnamedServer : host,
      "grpc.default_authority": withPort(host),
      "grpc.use_local_subchannel_pool": 1,
      "grpc.enable_channelz": 0,
      "grpc.enable_retries": 0,
      "grpc.enable_http_proxy": 0,
      "grpc.initial_reconnect_backoff_ms": 50,
      "grpc.max_reconnect_backoff_ms": 1000,
      // The server disconnects clients that ping more often than every 10 seconds.
      "grpc.keepalive_time_ms": 15_000,
      "grpc.keepalive_timeout_ms": 10_000,
      "grpc.max_receive_message_length": 64 << 20, // A frame can hold several responses.
      "grpc-node.flow_control_window": 1 << 20,
    });
  }

  get connected(): boolean {
    return this.#client.getChannel().getConnectivityState(false) === connectivityState.READY;
  }

  /** Whether connecting has failed. gRPC then keeps trying, and a probe would fail at once. */
  get reconnecting(): boolean {
    return this.#client.getChannel().getConnectivityState(false) === connectivityState.TRANSIENT_FAILURE;
  }

  /** Reports whether the node has the given health and is connected. */
  is(health: Health): boolean {
    return this.health === health && this.connected;
  }

  received(): void {
    this.responded = true;
  }

  /** Starts a health check, unless one is in progress. It also makes the channel connect. */
  probe(): void {
    if (!this.probes.pending) this.#sendProbe();
  }

  #sendProbe(): void {
    this.probes.send(this.#client, (error, serving) => {
      if (error?.code === status.DEADLINE_EXCEEDED) {
        this.problem = "no response"; // This process may have been paused, so the monitor decides.
      } else if (error && !this.connected) {
        this.health = Health.Down;
        this.problem = error.details;
      } else {
        this.health = serving ? Health.Serving : Health.NotServing;
        this.problem = serving ? "no response" : "not serving";
        this.received();
      }
    });
  }

  /** Looks for a paused node behind a proxy, and moves the streams away from it. It runs on each monitor tick. */
  checkProxy(hasOverdueCall: boolean): void {
    this.probes.tick();
    const overdue = hasOverdueCall || this.probes.overdue;
    this.#overdueTicks = overdue ? this.#overdueTicks + 1 : 0;
    const burstIsDue = this.#overdueTicks < burstTicks || this.#overdueTicks % burstTicks === 0;
    if (overdue && burstIsDue && this.connected) {
      for (let i = 0; i < probesPerBurst; i++) this.#sendProbe();
    }
    for (const stream of this.#streams) {
      stream.tick();
      if (stream.stuck && this.probes.partlyDown) {
        stream.drain();
        this.#openStream();
      }
    }
  }

  /** Replaces the connection if it is dead, and reports whether it did. It runs on each monitor tick. */
  replaceIfDead(): boolean {
    if (this.silentTicks < witnessAfterTicks || !this.connected) {
      this.#witness.reset();
      return false;
    }
    const client = this.#witness.tick();
    if (!client) return false;
    this.close();
    this.#client = client;
    this.silentTicks = 0;
    this.probe();
    return true;
  }

  send(attempt: Attempt): void {
    const stream = this.#streams.find(hasRoom);
    if (stream?.send(attempt)) return;
    if (!stream && this.#used && this.#options.multiplexing) this.#openStream();
    this.#used = true;
    this.sendUnary(attempt);
  }

  #openStream(): void {
    const now = performance.now();
    if (this.health !== Health.Serving || now < this.#nextOpen) return;
    const open = this.#streams.filter((stream) => !stream.draining);
    if (open.length >= maxStreams || open.some(hasRoom)) return;
    this.#nextOpen = now + reopenMs;
    this.#streams = [...open, new MultiplexedStream(this, this.#client, this.#options.metadata)];
  }

  sendUnary({ call, path, request, resolve, reject }: Attempt): void {
    const done = (error: ServiceError | null, response?: Uint8Array) => {
      if (error) return reject(this.#failed(error));
      this.received();
      resolve(response!);
    };
    const metadata = this.#metadata(call);
    const options = { deadline: Date.now() + call.remainingMs };
    const rpc = this.#client.makeUnaryRequest(path.text, serialize, deserialize, request, metadata, options, done);
    call.interrupt = (error) => {
      reject(error);
      rpc.cancel();
    };
  }

  /** Makes one attempt of a call that has a stream of responses. */
  async *stream(call: Call, path: Path, request: Uint8Array): AsyncGenerator<Uint8Array, void> {
    const rpc = this.#client.makeServerStreamRequest(path.text, serialize, deserialize, request, this.#metadata(call));
    let interruption: LianaError | undefined;
    call.interrupt = (error) => {
      interruption ??= error;
      rpc.cancel();
    };
    rpc.on("error", () => {}); // The error that follows a cancellation can arrive after the loop has ended.

    try {
      for await (const response of rpc) {
        if (interruption) break;
        this.received();
        call.waitedTicks = 0;
        yield response;
      }
    } catch (error) {
      throw interruption ?? this.#failed(error as ServiceError);
    } finally {
      rpc.cancel();
    }

    if (interruption) throw interruption;
  }

  #metadata({ traceparent }: Call): Metadata {
    if (!traceparent) return this.#options.metadata;
    const metadata = this.#options.metadata.clone();
    metadata.set("traceparent", traceparent);
    return metadata;
  }

  #failed(grpcError: ServiceError): LianaError {
    const error = fromGrpc(grpcError);
    if (error.reason) this.received();
    return error;
  }

  endStreams(): void {
    for (const stream of this.#streams.splice(0)) stream.drain();
    this.#used = false;
  }

  close(): void {
    this.endStreams();
    this.probes.clear();
    this.#witness.reset();
    this.#client.close();
  }
}

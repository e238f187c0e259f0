import dns from "node:dns";
import { isIP } from "node:net";
import { checkServerIdentity } from "node:tls";
import { credentials, Metadata, status } from "@grpc/grpc-js";
import { Balancer } from "./balancer";
import { Call, type CallKind, type CallOptions, checkMaxStaleness, checkTimeout, suggestedDelayMs } from "./call";
import { CallLimit } from "./call-limit";
import { AbortError, invalid, type LianaError, unavailable } from "./errors";
import type { HedgePolicy } from "./hedge-policy";
import { Health, Node, type NodeOptions } from "./node";
import { type CallObserver, guardObserver } from "./observer";

/** Configures a client. Only `addresses` is required. */
export interface ClientOptions {
  /** The gRPC addresses of 1 to 1,024 nodes, as host:port. A DNS name stands for all of its IP addresses. */
  readonly addresses: readonly string[];
  /** The default of the read option `maxStalenessMs`, which is otherwise 0. */
  readonly maxStalenessMs?: number | undefined;
  /** Enables TLS. `true` trusts the default certificate authorities. */
  readonly tls?: boolean | TlsOptions | undefined;
  /** Sent with every call. It requires TLS, unless all addresses are loopback addresses. */
  readonly apiKey?: string | undefined;
  /** Allows sending `apiKey` in clear text to any address. */
  readonly allowInsecureApiKey?: boolean | undefined;
  /** The default time limit of a call with its retries, up to 300,000. The default is 30,000. */
  readonly timeoutMs?: number | undefined;
  /** Set it to false if a proxy must see each call. By default, a client sends calls on shared streams. */
  readonly multiplexing?: boolean | undefined;
  /**
   * How many calls may wait once the cluster has answered none for a second. Further calls fail at once with an
   * UnavailableError whose reason is TOO_MANY_WAITING_CALLS. The default is 1,000. A healthy client has no limit.
   */
  readonly maxWaitingCalls?: number | undefined;
  /** Sees the start and end of each call, and supplies its trace context. */
  readonly observer?: CallObserver | undefined;
}

/** Each field holds the contents of a PEM file. */
export interface TlsOptions {
  /** The certificate authorities to trust instead of the default ones. */
  readonly ca?: string | Uint8Array | undefined;
  /** The client's certificate and private key, if the server requires them. */
  readonly cert?: string | Uint8Array | undefined;
  readonly key?: string | Uint8Array | undefined;
}

const optionNames = [
  "addresses",
  "maxStalenessMs",
  "tls",
  "apiKey",
  "allowInsecureApiKey",
  "timeoutMs",
  "multiplexing",
  "maxWaitingCalls",
  "observer",
];
const maxAddresses = 1024;
// The monitor counts ticks instead of measuring time, so that a pause of this process is not mistaken for a
// failure of a node.
export const tickMs = 125;
const probeAfterTicks = 3;
const downAfterTicks = 10;
/** The limit of an attempt on a partly down connection. It doubles after `shortAttempts`, so slow calls finish. */
const abandonAfterTicks = 4;
const shortAttempts = 6;
/** The interval at which all nodes are probed, which finds those that respond but are not serving. */
const healthTicks = 8;
/** An idle client ends its streams, because they would keep the process from exiting. */
const idleAfterTicks = 2;
const resolveIntervalMs = 30_000;
const resolveAfterFailureMs = 1000;

interface Target {
  readonly host: string;
  readonly port: string;
  nodes: Node[];
  resolving: boolean;
  resolvedAt: number;
  problem: string;
}

function isLoopback(ip: string): boolean {
  return ip === "::1" || (isIP(ip) === 4 && ip.startsWith("127."));
}

const insecureKey = "without TLS, the API key is sent only to loopback addresses; set tls or allowInsecureApiKey";

/**
 * Balances calls over the nodes, and moves them away from nodes that fail.
 *
 * A paused or unplugged node leaves its socket open, and a timeout cannot distinguish it from a slow call. A monitor
 * therefore probes the nodes while one of them is silent. If that node stays silent while another responds, its calls
 * are interrupted, and it gets no new ones until it responds. The monitor runs only while there are calls.
 *
 * The monitor also drives three other mechanisms. A Witness finds dead connections to live nodes, Probes find a paused
 * node behind a proxy, and the CallLimit rejects calls during an outage.
 */
export class Pool {
  protected readonly limit: CallLimit;
  protected readonly observer: CallObserver | undefined;
  protected readonly maxStalenessMs: number;
  readonly #targets: Target[];
  readonly #nodeOptions: NodeOptions;
  readonly #loopbackOnly: boolean;
  readonly #timeoutMs: number;
  readonly #calls = new Set<Call<Node>>();
  #nodes: Node[] = [];
  readonly #balancer = new Balancer<Node>();
  #monitor: NodeJS.Timeout | undefined;
  #ticks = 0;
  #idleTicks = 0;
  #closed = false;

  constructor(options: ClientOptions) {
    // A misspelled option could otherwise turn off TLS.
    for (const name of Object.keys(options)) {
      if (!optionNames.includes(name)) throw invalid(name, `is not one of ${optionNames.join(", ")}`);
    }

    const { addresses, tls, apiKey, allowInsecureApiKey, timeoutMs, multiplexing } = options;
    const { maxWaitingCalls = 1000, observer } = options;
    if (!Number.isInteger(maxWaitingCalls) || maxWaitingCalls < 1) {
      throw invalid("maxWaitingCalls", `must be an integer of at least 1, got ${maxWaitingCalls}`);
    }
    if (observer && typeof observer !== "function") throw invalid("observer", "must be a function");
    this.limit = new CallLimit(maxWaitingCalls);
    this.observer = observer && guardObserver(observer);

    if (!Array.isArray(addresses) || addresses.length === 0 || addresses.length > maxAddresses) {
      throw invalid("addresses", `must be an array of 1 to ${maxAddresses} host:port addresses`);
    }
    if (apiKey && /[^!-~]/.test(apiKey))
      throw invalid("apiKey", "must be printable ASCII without spaces or line breaks");

    this.#loopbackOnly = Boolean(apiKey) && !tls && !allowInsecureApiKey;
    this.#timeoutMs = checkTimeout(timeoutMs ?? 30_000);
    this.maxStalenessMs = checkMaxStaleness(options.maxStalenessMs ?? 0);
    this.#targets = this.#parse(addresses);

    const metadata = new Metadata();
    metadata.set("liana-packed-strings", "1");
    if (apiKey) metadata.set("authorization", `Bearer ${apiKey}`);
    const { ca, key, cert }: TlsOptions = typeof tls === "object" ? tls : {};
    const pem = (contents?: string | Uint8Array) => (contents === undefined ? null : Buffer.from(contents));
    const credentialsFor = (host: string) => {
      if (!tls) return credentials.createInsecure();
      return credentials.createSsl(pem(ca), pem(key), pem(cert), {
        checkServerIdentity: (_, certificate) => checkServerIdentity(host, certificate),
      });
    };
    credentialsFor("localhost"); // Bad TLS options must fail in the constructor, and not on a later connection.

    this.#nodeOptions = {
      credentialsFor,
      metadata,
      multiplexing: multiplexing ?? true,
    };
  }

  #parse(addresses: readonly string[]): Target[] {
    return addresses.map((address, i) => {
      const field = `addresses[${i}]`;
      const [, ipv6, name, port] = /^(?:\[([\w:.]+)\]|([\w.-]+)):(\d{1,5})$/.exec(address) ?? [];
      const host = ipv6 ?? name;
      // The error omits the address, because it may be a URL that contains a password.
      if (!host || !port || +port > 65535) throw invalid(field, "must have the form host:port");
      if (this.#loopbackOnly && host !== "localhost" && !isLoopback(host)) throw invalid(field, insecureKey);
      const problem = "resolving the name";
      return { host, port, nodes: [], resolving: false, resolvedAt: -Infinity, problem };
    });
  }

  /** Starts a call, which must be passed to `finish`. */
  begin(kind: CallKind, { timeoutMs, signal }: CallOptions, traceparent?: string): Call<Node> {
    if (this.#closed) throw closedError();
    if (awaitsAnswer(kind)) this.limit.check();
    const call = new Call<Node>(kind, checkTimeout(timeoutMs ?? this.#timeoutMs), signal, traceparent);
    if (awaitsAnswer(kind)) this.limit.addPending(1);
    this.#calls.add(call);
    this.#idleTicks = 0;
    if (!this.#monitor) {
      this.#monitor = setInterval(() => this.#tick(), tickMs).unref();
      this.#resolve();
      for (const node of this.#nodes) node.probe();
    }
    return call;
  }

  finish(call: Call<Node>): void {
    if (awaitsAnswer(call.kind)) this.limit.addPending(-1);
    call.release();
    this.#calls.delete(call);
  }

  /** Selects the node for an attempt. It takes only a connected one, so a write that fails here has no effect. */
  pick(call: Call<Node>, leader?: Node): Node {
    call.node = undefined;
    if (call.ended) throw call.ended;
    call.waitedTicks = 0;
    call.retryAtOnce = false;
    call.node = this.#choose(call.kind, leader, call.lastNode);
    call.lastNode = call.node;
    return call.node;
  }

  /** Waits until a call that failed with `error` may try again. It returns false if the call cannot be retried. */
  async awaitRetry(call: Call, error: LianaError): Promise<boolean> {
    // One node may just be cut off from the shard, so the call ends only when a second one agrees.
    if (error.reason === "SHARD_DOWN" && call.kind !== "watch") {
      if (call.shardDown) return false;
      call.shardDown = true;
    }

    const delayMs = Math.max(call.backoffMs, suggestedDelayMs(error));
    call.retries++;
    return call.sleepWithJitter(delayMs);
  }

  get hasSeveralNodes(): boolean {
    return this.#nodes.length > 1;
  }

  /** Selects another node for a slow read, if one is serving and the budget allows it. */
  pickForHedge(slow: Node, policy: HedgePolicy): Node | undefined {
    const usable = (node: Node) => node !== slow && node.is(Health.Serving);
    if (!this.#nodes.some(usable) || !policy.spend()) return undefined;
    return this.#balancer.pick(this.#nodes, true, usable, performance.now());
  }

  avoid(slow: Node): void {
    this.#balancer.avoid(slow, performance.now());
  }

  #choose(kind: CallKind, leader: Node | undefined, failed: Node | undefined): Node {
    if (leader && leader.is(Health.Serving)) {
      this.#balancer.countWrite(leader);
      return leader;
    }
    const nodes = this.#nodes;
    for (let health = Health.Serving; health >= Health.Down; health--) {
      const usable = (node: Node) => node !== failed && node.is(health);
      const node = this.#balancer.pick(nodes, kind === "read", usable, performance.now());
      if (node) return node;
      if (failed && failed.is(health)) return failed;
    }
    // The server may have ended an old connection, so the retry should not have to wait for the monitor.
    for (const node of nodes) if (!node.reconnecting) node.probe();
    throw this.#unreachable();
  }

  #unreachable(): LianaError {
    const problems = this.#targets
      .slice(0, 3)
      .map(({ host, port, nodes, problem }) => `${host}:${port}: ${nodes[0]?.problem ?? problem}`);
    return unavailable(`no node is reachable (${problems.join("; ")})`);
  }

  close(): void {
    this.#closed = true;
    clearInterval(this.#monitor);
    for (const call of this.#calls) call.end(closedError());
    for (const node of this.#nodes.splice(0)) node.close();
  }

  #tick(): void {
    const nodes = this.#nodes;
    if (this.#calls.size === 0 && ++this.#idleTicks > idleAfterTicks) {
      clearInterval(this.#monitor);
      this.#monitor = undefined;
      for (const node of nodes) node.endStreams();
      return;
    }

    this.#ticks++;
    const busy = new Set<Node>();
    const overdue = new Set<Node>();
    for (const call of this.#calls) {
      if (!call.node) continue;
      call.waitedTicks++;
      busy.add(call.node);
      if (call.waitedTicks >= probeAfterTicks) overdue.add(call.node);
    }

    this.#checkNodes(busy);
    for (const node of nodes) {
      node.checkProxy(overdue.has(node));
      if (node.probes.partlyDown) this.#abandonSlowAttempts(node);
    }

    this.limit.tick();
    this.#resolve();
  }

  /** Probes the nodes, and moves calls away from those that are silent or not serving. */
  #checkNodes(busy: ReadonlySet<Node>): void {
    const nodes = this.#nodes;
    const anyResponded = nodes.some((node) => node.responded);
    const anyServing = nodes.some((node) => node.health === Health.Serving && node.connected);

    let probeAll = false;
    for (const node of nodes) {
      if (!node.connected) node.health = Health.Down;
      const awaited = node.silentTicks > 0 || node.probes.pending || busy.has(node);
      if (node.responded || !awaited) node.silentTicks = 0;
      // If no node responds, the local network may be down. All nodes then need time to respond when it recovers.
      else if (anyResponded || node.silentTicks < downAfterTicks - probeAfterTicks) node.silentTicks++;
      node.responded = false;
      node.unhealthyTicks = node.health !== Health.Serving && anyServing ? node.unhealthyTicks + 1 : 0;

      if (node.replaceIfDead()) {
        this.#evict(node, "responds only on a new connection");
      } else if (node.silentTicks >= downAfterTicks) {
        node.health = Health.Down;
        this.#evict(node, "does not respond");
      } else if (node.unhealthyTicks >= downAfterTicks) {
        this.#evict(node, "is not serving");
      }

      const inUse = node.health !== Health.Down || busy.has(node);
      if (inUse && node.silentTicks >= probeAfterTicks) probeAll = true;
      if (node.health !== Health.Serving) node.endStreams();
    }

    for (const node of nodes) {
      const suspect = probeAll || node.health !== Health.Serving;
      const urgent = suspect && !node.reconnecting;
      if (urgent || this.#ticks % healthTicks === 0) node.probe();
    }
  }

  /** Retries the attempts that a proxy may have sent to a paused node. */
  #abandonSlowAttempts(node: Node): void {
    for (const call of this.#calls) {
      if (call.node !== node) continue;
      const doublings = Math.max(0, call.abandoned + 1 - shortAttempts);
      if (call.waitedTicks < abandonAfterTicks * 2 ** doublings) continue;
      call.abandoned++;
      call.retryAtOnce = true;
      call.interrupt?.(unavailable(`a node behind ${node.ip}:${node.port} does not respond`));
    }
  }

  /** Interrupts the attempts on a node, so that they are retried on another. */
  #evict(node: Node, problem: string): void {
    node.endStreams();
    for (const call of this.#calls) {
      if (call.node === node) call.interrupt?.(unavailable(`the node ${node.ip}:${node.port} ${problem}`));
    }
  }

  /** Resolves the names that are due. If a lookup fails, the name keeps its addresses. */
  #resolve(): void {
    const now = performance.now();
    for (const target of this.#targets) {
      const healthy = target.nodes.length > 0 && target.nodes.every((node) => node.health === Health.Serving);
      if (target.resolving || now - target.resolvedAt < (healthy ? resolveIntervalMs : resolveAfterFailureMs)) continue;
      target.resolving = true;
      target.resolvedAt = now;
      dns.lookup(target.host, { all: true }, (error, found) => {
        target.resolving = false;
        target.problem = error?.message ?? insecureKey;
        if (error || this.#closed) return;
        // Even "localhost" can resolve to another machine.
        const ips = found.map(({ address }) => address).filter((ip) => !this.#loopbackOnly || isLoopback(ip));
        this.#update(target, [...new Set(ips)]);
      });
    }
  }

  #update(target: Target, ips: string[]): void {
    const { host, port, nodes: old } = target;
    target.nodes = ips.map((ip) => old.find((node) => node.ip === ip) ?? new Node(host, ip, port, this.#nodeOptions));
    this.#nodes = this.#targets.flatMap(({ nodes }) => nodes);
    for (const node of target.nodes) if (!old.includes(node)) node.probe();
    for (const node of old.filter(({ ip }) => !ips.includes(ip))) {
      this.#evict(node, `is no longer an address of ${host}`);
      node.health = Health.Down;
      node.close();
    }
  }
}

/** Reports whether a call counts toward a stall and toward `maxWaitingCalls`. */
function awaitsAnswer(kind: CallKind): boolean {
  return kind !== "watch" && kind !== "internal";
}

function closedError(): LianaError {
  return new AbortError("the client is closed", status.CANCELLED);
}

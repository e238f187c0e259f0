import { spawn } from "node:child_process";
import { rmSync, writeFileSync } from "node:fs";
import { mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { Client } from "./client";

/** Configures `startServer`. */
export interface ServerOptions {
  /** The path of the program. The default is $LIANAD, or else `lianad` on the PATH. */
  readonly lianad?: string | undefined;
  /** The YAML text of a schema that replaces the default one. */
  readonly schema?: string | undefined;
}

/** A running node. */
export interface TestServer {
  /** The host:port addresses for gRPC, JSON and the Redis protocol. */
  readonly address: string;
  readonly httpAddress: string;
  readonly respAddress: string;
  readonly pid: number;
  /** A client that is connected to the node. */
  readonly client: Client;
  /** Closes the client, ends the node and deletes its data. */
  stop(): Promise<void>;
}

/** The limit is generous, so that an overloaded machine does not fail tests. */
const startTimeoutMs = 60_000;
const maxLogLength = 8192;

/** Runs an empty node on free loopback ports and waits until it is ready. If it fails, the error has the node's log. */
export async function startServer(options: ServerOptions = {}): Promise<TestServer> {
  const program = options.lianad ?? (process.env.LIANAD || "lianad");
  const directory = await mkdtemp(join(tmpdir(), "liana-"));
  const config = {
    ...Object.fromEntries(["grpc", "http", "resp", "peer"].map((name) => [`${name}_addr`, "127.0.0.1:0"])),
    data_dir: join(directory, "data"),
    schema: options.schema === undefined ? "" : join(directory, "schema.yaml"),
    shards: 2, // With two shards, inverse edges are delivered asynchronously, as in a large cluster.
    memory: "256MiB",
    disk: { reserve_bytes: 0 }, // Temporary file systems are often smaller than the default reserve.
    log_level: "error",
  };
  if (options.schema !== undefined) writeFileSync(config.schema, options.schema);
  writeFileSync(join(directory, "liana.yaml"), JSON.stringify(config));

  const child = spawn(program, ["start", "--config", join(directory, "liana.yaml")], { stdio: "pipe" });
  let log = "";
  child.stderr.on("data", (chunk) => (log = (log + chunk).slice(-maxLogLength)));
  child.on("error", (error) => (log += `${error.message}; run "make build" and set LIANAD to the path of bin/lianad`));
  const closed = new Promise<undefined>((resolve) => child.once("close", () => resolve(undefined)));
  const destroy = () => {
    child.kill("SIGKILL");
    rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  };
  process.once("exit", destroy);
  const stop = async () => {
    child.kill("SIGKILL");
    await closed;
    process.off("exit", destroy);
    destroy();
  };

  const timer = setTimeout(() => {
    log += `it was not ready after ${startTimeoutMs} ms`;
    child.kill("SIGKILL");
  }, startTimeoutMs);
  const ready = new Promise<string[]>((resolve) => {
    createInterface(child.stdout).on("line", (line) => {
      const match = /^liana ready grpc=(\S+) http=(\S+) resp=(\S+)/.exec(line);
      if (match) resolve(match.slice(1));
    });
  });
  const [address, httpAddress, respAddress] = (await Promise.race([ready, closed])) ?? [];
  clearTimeout(timer);
  if (!address || !httpAddress || !respAddress) {
    await stop();
    throw new Error(`cannot start ${program}: ${log.trim()}`);
  }
  const client = new Client({ addresses: [address] });
  return {
    address,
    httpAddress,
    respAddress,
    pid: child.pid!,
    client,
    stop() {
      client.close();
      return stop();
    },
  };
}

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { Client as GrpcClient, type Metadata } from "@grpc/grpc-js";
import { context, propagation, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { type CallObserver, Client, NotFoundError, vertex } from "../src";
import { startServer, type TestServer } from "../src/testing";

const exporter = new InMemorySpanExporter();
new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();

// The README shows this observer.
const tracer = trace.getTracer("liana");
const observer: CallObserver = (method) => {
  const span = tracer.startSpan(method, { kind: SpanKind.CLIENT });
  const headers: Record<string, string> = {};
  propagation.inject(trace.setSpan(context.active(), span), headers);
  return {
    traceparent: headers.traceparent,
    end(error) {
      if (error) span.setStatus({ code: SpanStatusCode.ERROR, message: error.message });
      span.end();
    },
  };
};

let server: TestServer;
before(async () => (server = await startServer()));
after(() => server.stop());

test("each call is one OpenTelemetry span below the caller's span", async (t) => {
  const unary = t.mock.method(GrpcClient.prototype, "makeUnaryRequest");
  const client = new Client({ addresses: [server.address], observer });
  t.after(() => client.close());
  const parent = tracer.startSpan("handler");
  await context.with(trace.setSpan(context.active(), parent), async () => {
    await client.incrBy({ key: "traced" });
    const like = { src: vertex("user", 1), type: "like", dst: vertex("note", 1) };
    await assert.rejects(client.getEdge(like), NotFoundError);
    for await (const _ of client.watch()) break;
  });
  const spans = exporter.getFinishedSpans();
  const { traceId, spanId } = parent.spanContext();
  assert.deepEqual(
    spans.map((span) => [span.name, span.status.code, span.parentSpanContext?.spanId]),
    [
      ["liana.v1.Counters/IncrBy", SpanStatusCode.UNSET, spanId],
      ["liana.v1.Graph/GetEdge", SpanStatusCode.ERROR, spanId],
      ["liana.v1.Changes/Watch", SpanStatusCode.UNSET, spanId],
    ],
  );
  const sent = unary.mock.calls.find((call) => call.arguments[0].endsWith("/IncrBy"));
  const metadata = sent?.arguments[4] as unknown as Metadata;
  assert.match(String(metadata.get("traceparent")), new RegExp(`^00-${traceId}-${spans[0]?.spanContext().spanId}-`));
});

test("a faulty observer causes one warning and fails no call", async (t) => {
  const warnings = t.mock.method(process, "emitWarning", () => {});
  const fail = () => assert.fail("broken");
  const observers: CallObserver[] = [fail, () => ({ end: fail }), () => ({ traceparent: "\n", end() {} })];
  for (const observer of observers) {
    const client = new Client({ addresses: [server.address], observer });
    t.after(() => client.close());
    await client.incrBy({ key: "faulty" });
    await client.incrBy({ key: "faulty" });
  }
  assert.equal(warnings.mock.callCount(), observers.length);
});

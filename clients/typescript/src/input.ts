import { BinaryWriter } from "@bufbuild/protobuf/wire";
import { invalid } from "./errors";
import type { Vertex } from "./gen/liana/v1/types";
import { toMicros } from "./time";

/** A vertex ID. A number must be a safe integer, so pass an ID above 2^53 - 1 as a string or a bigint. */
export type Id = string | bigint | number;

const idFields = ["id", "ids", "srcId", "srcIds", "dstId", "dstIds"] as const;
const timeFields = ["time", "edgeTime", "expireAt", "since", "until", "completeAfter"] as const;

/**
 * The argument form of a generated message. Fields are optional, IDs have the type {@link Id}, 64-bit integers may be
 * safe numbers, and times are Dates.
 */
export type Input<Message> = { readonly [Field in keyof Message]?: InputValue<Message[Field], Field> | undefined };

type InputValue<Value, Field> = Value extends readonly (infer Item)[]
  ? readonly InputValue<Item, Field>[]
  : Value extends bigint
    ? Field extends (typeof timeFields)[number]
      ? Date
      : bigint | number
    : Value extends string
      ? Field extends (typeof idFields)[number]
        ? Id
        : Exclude<Value, "UNRECOGNIZED">
      : Value extends number | boolean | Uint8Array | undefined
        ? Value
        : Input<Value>;

/** The generated functions of a message type. */
export interface Codec<Message> {
  encode(message: Message, writer: BinaryWriter): BinaryWriter;
  decode(encoded: Uint8Array): Message;
  fromPartial(fields: never): Message;
}

/** Returns the vertex with the given type and ID. It throws an InvalidArgumentError if the ID is an unsafe number. */
export function vertex(type: string, id: Id): Vertex {
  if (typeof id === "number" && !Number.isSafeInteger(id)) throw invalid("id", unsafe(id));
  return { type, id: typeof id === "number" || typeof id === "bigint" ? String(id) : id };
}

function unsafe(value: number): string {
  return `${value} is not an integer from -(2^53 - 1) to 2^53 - 1; pass a larger value as a bigint`;
}

/** Copies an argument into a new message. It ignores the fields that are call options. */
export function toMessage<Message>(codec: Codec<Message>, input: object): Message {
  let message: Message | undefined;
  let problem: string | undefined;
  try {
    message = codec.fromPartial(input as never);
  } catch (error) {
    problem = (error as Error).message; // The check below usually finds the field that caused this.
  }
  const found = convert(input as Values, message as Values | undefined, "", callOptions);
  if (found) throw invalid(found.path.slice(1), found.problem);
  if (message === undefined) throw invalid("request", `a field has the wrong type: ${problem}`);
  return message;
}

/** All requests share one writer, because allocating its buffer costs more than encoding a small request. */
let writer = new BinaryWriter();
const maxReusedBytes = 64 << 10;

export function encode<Message>(codec: Codec<Message>, message: Message): Uint8Array {
  try {
    const encoded = codec.encode(message, writer).finish();
    if (encoded.length > maxReusedBytes) writer = new BinaryWriter();
    return encoded;
  } catch (error) {
    writer = new BinaryWriter();
    throw invalid("request", (error as Error).message);
  }
}

type Values = Record<string, unknown>;
type Problem = { path: string; problem: string };

const callOptions: ReadonlySet<string> = new Set(["signal", "timeoutMs", "linearizable", "maxStalenessMs"]);
const isIdField: ReadonlySet<string> = new Set(idFields);
const isTimeField: ReadonlySet<string> = new Set(timeFields);

/**
 * Converts the IDs and Dates in `message`, which is the generated code's copy of `input`. It also finds what the
 * generated code would silently drop or alter: unknown fields, rounded numbers and strings that have no UTF-8 form.
 */
function convert(input: Values, message: Values | undefined, parent: string, skip?: ReadonlySet<string>) {
  if (Array.isArray(input)) {
    for (let i = 0; i < input.length; i++) {
      const found = convertValue(input[i], message, i, parent, parent);
      if (found) return { ...found, path: `[${i}]${found.path}` };
    }
    return undefined;
  }
  for (const field in input) {
    const value = input[field];
    if (value === undefined || skip?.has(field)) continue;
    if (message && !Object.hasOwn(message, field)) return { path: `.${field}`, problem: "there is no such field" };
    const found = convertValue(value, message, field, field, parent);
    if (found) return { ...found, path: `.${field}${found.path}` };
  }
  return undefined;
}

function convertValue(
  value: unknown,
  message: Values | undefined,
  key: string | number,
  field: string,
  parent: string,
): Problem | undefined {
  if (value instanceof Date) return convertDate(value, message, field, parent);
  // The server would take an empty mask for the populated fields.
  if (field === "updateMask" && Array.isArray(value) && value.length === 0) {
    return { path: "", problem: "the mask must name a field; omit it to replace the populated fields" };
  }
  // A property of an edge may have the name of a time field, but it is a string.
  if (typeof message?.[key] === "bigint" && value !== null && isTimeField.has(field)) {
    return { path: "", problem: "a time must be a Date; toDate converts microseconds" };
  }

  if (typeof value === "string") {
    if (!value.isWellFormed()) return { path: "", problem: "the string has a lone surrogate, so it has no UTF-8 form" };
  } else if (typeof value === "number" || typeof value === "bigint") {
    if (typeof value === "number" && !Number.isSafeInteger(value)) return { path: "", problem: unsafe(value) };
    if (message && isIdField.has(field)) message[key] = String(value);
  } else if (isIdField.has(field) && !(Array.isArray(value) && field.endsWith("s"))) {
    return { path: "", problem: "an ID must be a string, a bigint or a number" };
  } else if (typeof value === "object" && value !== null && !(value instanceof Uint8Array)) {
    return convert(value as Values, message?.[key] as Values | undefined, field);
  }
  return undefined;
}

function convertDate(date: Date, message: Values | undefined, field: string, parent: string): Problem | undefined {
  if (Number.isNaN(date.getTime())) return { path: "", problem: "the Date is invalid" };
  if (!message) return undefined;
  if (!isTimeField.has(field) || typeof message[field] !== "bigint") {
    return { path: "", problem: "this field does not hold a time" };
  }
  const micros = toMicros(date);
  // Except in a window, the server would take 0 for an absent time. A clear would then delete the whole list.
  if (micros === 0n && parent !== "window") {
    return { path: "", problem: "the Date must not be the Unix epoch; omit the field to get its default" };
  }
  message[field] = micros;
  return undefined;
}

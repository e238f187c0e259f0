import { createHash } from "node:crypto";
import type { Vertex, WriteHint } from "./gen/liana/v1/types";

/** An inclusive range. */
type Slots = Pick<WriteHint, "firstSlot" | "lastSlot">;

const allSlots: Slots = { firstSlot: 0, lastSlot: 4095 };

/** The hash function of one vertex type. See "Slots" in clients/README.md. */
type SlotHash = Pick<WriteHint, "seed" | "stringIds">;

interface Source {
  type?: string;
  src?: Vertex | undefined;
}

/** The fields that determine the slot of a write. A delete has no `edge`, and a batch has none of them. */
export interface RoutedFields extends Source {
  edge?: Source | undefined;
  increment?: { counter?: { vertex?: Vertex | undefined } | undefined } | undefined;
}

/** Remembers which nodes have sent a hint for which slots. See "Write hints" in clients/README.md. */
export class RouteTable<Node> {
  /** The ranges are disjoint. */
  #routes: { slots: Slots; node: Node }[] = [];
  /** The hash function of each kind of write. */
  readonly #hashes = new Map<string, SlotHash>();

  /** Returns the node that leads the shard of a write, if that is known. */
  leader(request: RoutedFields): Node | undefined {
    return this.#leaderOf(this.#slotsOf(request));
  }

  /** Records the hint with which a node responded to a write. */
  learn(request: RoutedFields, node: Node, hint: WriteHint): void {
    const source = sourceOf(request);
    if (source && !contains(hint, allSlots)) this.#hashes.set(source.kind, hint);
    if (this.#leaderOf(hint) === node) return;
    this.#routes = this.#routes.filter(({ slots }) => !overlaps(slots, hint));
    this.#routes.push({ slots: { ...hint }, node });
  }

  /** Drops the route of a write if it leads to this node, which has failed or has sent no hint. */
  forget(request: RoutedFields, node: Node): void {
    const slots = this.#slotsOf(request);
    this.#routes = this.#routes.filter((route) => route.node !== node || !contains(route.slots, slots));
  }

  #leaderOf(slots: Slots): Node | undefined {
    return this.#routes.find((route) => contains(route.slots, slots))?.node;
  }

  /** Returns the slot of a write, or all slots if it is unknown. */
  #slotsOf(request: RoutedFields): Slots {
    const source = sourceOf(request);
    const hash = source && this.#hashes.get(source.kind);
    const slot = hash && slotOf(source.id, hash);
    return slot === undefined ? allSlots : { firstSlot: slot, lastSlot: slot };
  }
}

/**
 * Returns the ID that determines the slot of a write of one edge or metric. Writes of the same kind have the same hash
 * function.
 */
function sourceOf(request: RoutedFields): { kind: string; id: string } | undefined {
  const vertex = request.increment?.counter?.vertex;
  if (vertex) return { kind: `counter ${vertex.type}`, id: vertex.id };
  const { type, src } = request.edge ?? request;
  return type && src ? { kind: `edge ${type}`, id: src.id } : undefined;
}

/** Returns the slot of a vertex, or undefined for an ID that the server will reject. */
function slotOf(id: string, { seed, stringIds }: SlotHash): number | undefined {
  if (stringIds) {
    const prefix = Buffer.alloc(2);
    prefix.writeUInt16BE(Number(BigInt.asUintN(16, seed)));
    return createHash("sha256").update(prefix).update(id).digest().readUInt16BE() >> 4;
  }

  if (!/^\d{1,20}$/.test(id)) return undefined;
  let x = BigInt.asUintN(64, BigInt(id) + seed);
  x = BigInt.asUintN(64, (x ^ (x >> 30n)) * 0xbf58476d1ce4e5b9n);
  x = BigInt.asUintN(64, (x ^ (x >> 27n)) * 0x94d049bb133111ebn);
  return Number(x >> 52n);
}

function contains(outer: Slots, inner: Slots): boolean {
  return outer.firstSlot <= inner.firstSlot && inner.lastSlot <= outer.lastSlot;
}

function overlaps(a: Slots, b: Slots): boolean {
  return a.firstSlot <= b.lastSlot && b.firstSlot <= a.lastSlot;
}

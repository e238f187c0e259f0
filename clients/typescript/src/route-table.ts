import type { Vertex, WriteHint } from "./gen/liana/v1/types";

/** An inclusive range. */
type Slots = Pick<WriteHint, "firstSlot" | "lastSlot">;

const allSlots: Slots = { firstSlot: 0, lastSlot: 4095 };

interface Source {
  type?: string;
  src?: Vertex | undefined;
}

/** The fields that determine the slot of a write. A delete has no `edge`, and a batch or counter has none of them. */
export interface RoutedFields extends Source {
  edge?: Source | undefined;
}

/** Remembers which nodes have sent a hint for which slots. See "Write hints" in clients/README.md. */
export class RouteTable<Node> {
  /** The ranges are disjoint. */
  #routes: { slots: Slots; node: Node }[] = [];
  /** The seed of each edge type. */
  readonly #seeds = new Map<string, bigint>();

  /** Returns the node that leads the shard of a write, if that is known. */
  leader(request: RoutedFields): Node | undefined {
    return this.#leaderOf(this.#slotsOf(request));
  }

  /** Records the hint with which a node responded to a write. */
  learn(request: RoutedFields, node: Node, hint: WriteHint): void {
    const { type } = request.edge ?? request;
    if (type && !contains(hint, allSlots)) this.#seeds.set(type, hint.seed);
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
    const { type = "", src } = request.edge ?? request;
    const seed = this.#seeds.get(type);
    if (seed === undefined || !src || !/^\d{1,20}$/.test(src.id)) return allSlots;
    let x = BigInt.asUintN(64, BigInt(src.id) + seed);
    x = BigInt.asUintN(64, (x ^ (x >> 30n)) * 0xbf58476d1ce4e5b9n);
    x = BigInt.asUintN(64, (x ^ (x >> 27n)) * 0x94d049bb133111ebn);
    const slot = Number(x >> 52n);
    return { firstSlot: slot, lastSlot: slot };
  }
}

function contains(outer: Slots, inner: Slots): boolean {
  return outer.firstSlot <= inner.firstSlot && inner.lastSlot <= outer.lastSlot;
}

function overlaps(a: Slots, b: Slots): boolean {
  return a.firstSlot <= b.lastSlot && b.firstSlot <= a.lastSlot;
}

/** A turn ends after this many calls or after `turnMs`. No call waits for a turn to end. */
const turnCalls = 32;
const turnMs = 100;
/** About how much more a write costs its leader than a follower, measured in reads. */
const leaderWriteLoad = 3;
/** Limits how long a node goes without reads after a burst of writes. */
const maxLoad = 4 * turnCalls;
const avoidMs = 500;

/** What the balancer knows about a node. */
export interface Member {
  /** The work sent to this node beyond that of the least loaded one, in reads. */
  load: number;
  avoidUntil: number;
}

/**
 * Chooses among the nodes. Times are values of `performance.now`.
 *
 * Nodes take turns at serving reads, so concurrent reads share a frame however many nodes there are. The next turn
 * goes to the node that has been sent the least work. That includes writes, so a leader gets fewer reads.
 */
export class Balancer<Node extends Member> {
  #turn: Node | undefined;
  #turnLeft = 0;
  #turnEnd = 0;
  /** The random start keeps clients from visiting the nodes in step. */
  readonly #offset = Math.floor(Math.random() * 2 ** 16);
  #rotation = this.#offset;

  /** Returns a usable node, if there is one. A node that has left `nodes` must no longer be usable. */
  pick(nodes: readonly Node[], read: boolean, usable: (node: Node) => boolean, now: number): Node | undefined {
    let turn = this.#turn;
    if (!turn || this.#turnLeft === 0 || now >= this.#turnEnd || !usable(turn)) {
      const all = nodes.filter(usable);
      if (all.length === 0) return undefined;
      const fast = all.filter((node) => now >= node.avoidUntil);
      // If most nodes are slow, the others could not take their load.
      const candidates = 2 * fast.length < all.length ? all : fast;
      // Writes rotate, so that one of them soon finds the leader.
      if (!read) return candidates[this.#rotation++ % candidates.length];
      turn = this.#startTurn(nodes, candidates, now);
    }
    this.#turnLeft--;
    turn.load++;
    return turn;
  }

  countWrite(leader: Node): void {
    leader.load = Math.min(leader.load + leaderWriteLoad, maxLoad);
  }

  /** Keeps calls away from a slow node for a while. */
  avoid(node: Node, now: number): void {
    node.avoidUntil = now + avoidMs;
    if (this.#turn === node) this.#turn = undefined;
  }

  #startTurn(nodes: readonly Node[], candidates: Node[], now: number): Node {
    const least = Math.min(...candidates.map((node) => node.load));
    const tied = candidates.filter((node) => node.load === least);
    // An avoided node does not have to catch up.
    for (const node of nodes) node.load = Math.max(node.load - least, 0);
    this.#turn = tied[this.#offset % tied.length]!;
    this.#turnLeft = turnCalls;
    this.#turnEnd = now + turnMs;
    return this.#turn;
  }
}

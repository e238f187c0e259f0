/** A streak ends after this many calls or after `streakMs`. No call waits for a streak to end. */
const streakCalls = 32;
const streakMs = 100;
/** About how much more a write costs its leader than a follower, measured in reads. */
const leaderWriteLoad = 3;
/** Limits how long a node goes without reads after a burst of writes. */
const maxLoad = 4 * streakCalls;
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
 * A node serves a streak of reads, so concurrent reads share a frame however many nodes there are. The next streak
 * goes to the node that has been sent the least work. That includes writes, so a leader gets fewer reads.
 */
export class Balancer<Node extends Member> {
  #streak: Node | undefined;
  #streakLeft = 0;
  #streakEnd = 0;
  /** The random start keeps clients from visiting the nodes in step. */
  readonly #offset = Math.floor(Math.random() * 2 ** 16);
  #rotation = this.#offset;

  /** Returns a usable node, if there is one. A node that has left `nodes` must no longer be usable. */
  pick(nodes: readonly Node[], read: boolean, usable: (node: Node) => boolean, now: number): Node | undefined {
    let streak = this.#streak;
    if (!streak || this.#streakLeft === 0 || now >= this.#streakEnd || !usable(streak)) {
      const all = nodes.filter(usable);
      if (all.length === 0) return undefined;
      const fast = all.filter((node) => now >= node.avoidUntil);
      // If most nodes are slow, the others could not take their load.
      const candidates = 2 * fast.length < all.length ? all : fast;
      // Writes rotate, so that one of them soon finds the leader.
      if (!read) return candidates[this.#rotation++ % candidates.length];
      streak = this.#startStreak(nodes, candidates, now);
    }
    this.#streakLeft--;
    streak.load++;
    return streak;
  }

  countWrite(leader: Node): void {
    leader.load = Math.min(leader.load + leaderWriteLoad, maxLoad);
  }

  /** Keeps calls away from a slow node for a while. */
  avoid(node: Node, now: number): void {
    node.avoidUntil = now + avoidMs;
    if (this.#streak === node) this.#streak = undefined;
  }

  #startStreak(nodes: readonly Node[], candidates: Node[], now: number): Node {
    const least = Math.min(...candidates.map((node) => node.load));
    const tied = candidates.filter((node) => node.load === least);
    // An avoided node does not have to catch up.
    for (const node of nodes) node.load = Math.max(node.load - least, 0);
    this.#streak = tied[this.#offset % tied.length]!;
    this.#streakLeft = streakCalls;
    this.#streakEnd = now + streakMs;
    return this.#streak;
  }
}

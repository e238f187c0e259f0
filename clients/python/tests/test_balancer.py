import itertools

import pytest

import lianadb
from lianadb import pb
from lianadb._balancer import Balancer, HedgePolicy, Member
from lianadb.testing import Server


@pytest.fixture
def nodes() -> list[Member]:
    members = [Member() for _ in range(3)]
    for member in members:
        member.up = True
    return members


def test_reads_share_streaks_and_even_out_the_load_of_writes(nodes: list[Member]) -> None:
    balancer, reads = Balancer[Member](), []
    for i in range(32_000):
        if i % 20 == 0:
            assert balancer.pick(nodes, True, None, 0, nodes[0]) is nodes[0]
        reads.append(balancer.pick(nodes, False, None, 0))
    assert reads.count(nodes[0]) / len(reads) == pytest.approx(0.233, abs=0.005)
    assert len(list(itertools.groupby(reads))) <= 1000


def test_a_minority_of_slow_nodes_is_avoided_for_a_while(nodes: list[Member]) -> None:
    balancer = Balancer[Member]()

    def nodes_in_use(now: float) -> int:
        return len({balancer.pick(nodes, False, None, now) for _ in range(200)})

    balancer.avoid(balancer.pick(nodes, False, None, 0), 0)
    assert nodes_in_use(0) == 2
    assert nodes_in_use(1) == 3
    balancer.avoid(nodes[0], 1)
    balancer.avoid(nodes[1], 1)
    assert nodes_in_use(1) == 3


def test_the_hedge_delay_follows_the_latency_and_reads_earn_hedges() -> None:
    policy = HedgePolicy()
    for hedges in (64, 20):
        for _ in range(hedges):
            assert policy.allowed()
            policy.spend()
        assert not policy.allowed()
        for _ in range(400):
            policy.observe("slow", 0.1)
    assert (policy.delay("slow"), policy.delay("other")) == pytest.approx((0.3, 0.09))


def test_a_write_finds_the_leader(liana_server: Server) -> None:
    with lianadb.Client(liana_server.addr) as client:
        pool = client._transport.pool
        unlike = pb.DeleteEdgeRequest(src=pb.Vertex(id="1"), type="like")
        client.add_edge("user:1", "like", "note:1")  # Its hint covers only one of the two shards.
        assert pool.routes.leader(unlike) is pool._nodes[0]
        assert pool.routes.leader(pb.IncrByRequest()) is None
        client.incr_by(key="k")
        assert pool.routes.leader(pb.IncrByRequest()) is pool._nodes[0]

package workload

import (
	"math"
	"math/rand/v2"
)

// These parameters of the "links" workload are those of LinkBench (github.com/facebookarchive/linkbench, commit
// ac67d54, Apache-2.0; Armstrong et al., SIGMOD 2013). The workload is modeled on LinkBench, but has no node objects.
const (
	LinkTypes     = 2
	LinkPageSize  = 10_000
	LinkBatchSize = 1024
	LinkLoaders   = 10

	linkAge          = 50 * 24 * 3600 * 1_000_000 // of the oldest initial link, in microseconds
	medianLinkData   = 8                          // bytes; the sizes are log-normal with sigma 1
	maxLinkData      = 254
	byDegreeShare    = 0.005 // of the sources are drawn by their rank in degree
	multigetStopRate = 0.382
)

// linkShares returns the percentage of each kind of operation in the "links" workload. Add stands for LinkBench's
// adds, which rarely find their link, and Update for its updates. Both are upserts. ListOlder reads a full page from
// the history of the longest list.
func linkShares() []share {
	return []share{
		{ListNewest, 66.47}, {ListOlder, 0.13}, {Add, 11.8}, {Update, 10.5}, {Count, 6.4}, {Delete, 3.9}, {Has, 0.8},
	}
}

// Link is an edge with a payload. Type is less than LinkTypes, and Time is in Unix microseconds.
type Link struct {
	Src, Dst uint64
	Type     int
	Time     int64
	Data     string
}

// LinkGraph is the initial graph of the "links" workload. Its sources have the IDs 1 to n, by descending degree.
type LinkGraph struct {
	seed    uint64
	degrees []int32
	popular *Zipf
	writers *Zipf
}

// NewLinkGraph returns a graph with the given number of sources, whose degrees are at most maxDegree.
func NewLinkGraph(seed uint64, sources, maxDegree int) *LinkGraph {
	g := &LinkGraph{
		seed:    seed,
		degrees: make([]int32, sources),
		popular: NewZipf(sources, linkReadShape),
		writers: NewZipf(sources, linkWriteShape),
	}

	degrees := LinearCDF(linkBenchOutDegree())
	for rank := range g.degrees {
		degree := math.Ceil(degrees.Quantile(1-float64(rank)/float64(sources)) - 1e-9)
		g.degrees[rank] = int32(min(int(degree), maxDegree))
	}
	return g
}

// Sources returns the number of sources.
func (g *LinkGraph) Sources() int { return len(g.degrees) }

// Size returns the number of links.
func (g *LinkGraph) Size() (n int) {
	for src := range g.degrees {
		for linkType := range LinkTypes {
			n += g.Length(uint64(src+1), linkType)
		}
	}
	return n
}

// Length returns the initial length of a list.
func (g *LinkGraph) Length(src uint64, linkType int) int {
	degree := int(g.degrees[src-1])
	if degree <= 2 {
		return max(degree-linkType, 0)
	}
	return degree/2 + 1
}

// AppendLinks appends the initial links of a list in ascending order of destination.
func (g *LinkGraph) AppendLinks(links []Link, src uint64, linkType int) []Link {
	rng := rand.New(rand.NewPCG(g.seed, src*LinkTypes+uint64(linkType)))
	for i := range uint64(g.Length(src, linkType)) {
		links = append(links, Link{
			Src:  src,
			Dst:  src + i,
			Type: linkType,
			Time: yearEnd - rng.Int64N(linkAge),
			Data: drawLinkData(rng),
		})
	}
	return links
}

func drawLinkData(rng *rand.Rand) string {
	return RandomText(rng, min(int(medianLinkData*math.Exp(rng.NormFloat64())), maxLinkData))
}

// RandomText returns n random printable characters.
func RandomText(rng *rand.Rand, n int) string {
	const first, last = 32, 100
	text := make([]byte, n)
	for i := range text {
		text[i] = byte(first + rng.IntN(last-first+1))
	}
	return string(text)
}

// LinkOp is one operation of the "links" workload. Link has the list for all kinds, the destination for Add, Update
// and Delete, and the payload for Add and Update. For ListOlder, Link.Time is the exclusive upper bound of the page.
type LinkOp struct {
	Kind Kind
	Link Link
	Dsts []uint64 // for Has
}

// LinkStream generates the operations of one caller. It is not safe for concurrent use.
type LinkStream struct {
	graph  *LinkGraph
	rng    *rand.Rand
	shares []share
}

// Stream returns the deterministic operations of a caller.
func (g *LinkGraph) Stream(caller int) *LinkStream {
	return &LinkStream{
		graph:  g,
		rng:    rand.New(rand.NewPCG(^g.seed, uint64(caller))),
		shares: linkShares(),
	}
}

// Next fills op with the next operation.
func (s *LinkStream) Next(op *LinkOp) {
	*op = LinkOp{Kind: drawKind(s.rng, s.shares), Dsts: op.Dsts[:0]}
	link := &op.Link
	link.Src = s.drawSource(op.Kind)
	link.Type = s.rng.IntN(LinkTypes)

	switch op.Kind {
	case ListOlder:
		link.Src = 1
		link.Time = yearEnd - s.rng.Int64N(linkAge/2)
	case Add:
		link.Dst = s.drawDestination(link, addExists)
		link.Data = drawLinkData(s.rng)
	case Update:
		link.Dst = s.drawDestination(link, deleteExists)
		link.Data = drawLinkData(s.rng)
	case Delete:
		link.Dst = s.drawDestination(link, deleteExists)
	case Has:
		for len(op.Dsts) == 0 || s.rng.Float64() > multigetStopRate {
			op.Dsts = append(op.Dsts, s.drawDestination(link, getExists))
		}
	}
}

// drawSource nearly always uses one ranking that is unrelated to the degree, so the most written lists are also
// the most read.
func (s *LinkStream) drawSource(kind Kind) uint64 {
	g := s.graph
	if s.rng.Float64() >= byDegreeShare {
		const stride = math.MaxInt32 // It is a prime, so the result is a permutation of the ranks.
		return 1 + uint64(g.popular.Draw(s.rng)*stride+g.Sources()/2)%uint64(g.Sources())
	}

	if kind == Add || kind == Update || kind == Delete {
		return 1 + uint64(g.writers.Draw(s.rng))
	}
	return 1 + uint64(g.popular.Draw(s.rng))
}

// drawDestination returns a destination that the initial list of link has with the given probability.
func (s *LinkStream) drawDestination(link *Link, exists float64) uint64 {
	span := math.Ceil(float64(s.graph.Length(link.Src, link.Type)) / exists)
	return link.Src + s.rng.Uint64N(max(uint64(span), 1))
}
